//! A session that exists while a command runs. It is renewed during this time, and destroyed at the end.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use tokio::task::JoinHandle;

use super::{client::ClientError, http_agent::HttpAgent};

/// Time after which a session expires if it is not renewed, in Consul's format.
pub(super) const TTL: &str = "15s";
/// Time between renewals: half of the TTL.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(7500);
/// Time until the next attempt after a renewal has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A session. If this value is dropped, the session is no longer renewed and expires.
pub(super) struct Session {
    remote: HttpAgent,
    id: String,
    renewal: JoinHandle<()>,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

impl Session {
    /// Creates a session with this definition.
    ///
    /// # Errors
    /// The agent has refused the request, or there is no answer.
    pub async fn create(remote: &HttpAgent, definition: Value) -> Result<Self, ClientError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Created {
            #[serde(rename = "ID")]
            id: String,
        }
        let answer = remote.put("/v1/session/create", &[], definition.to_string()).await?;
        let Created { id } = serde_json::from_slice(&answer)?;
        let renewal = tokio::spawn(renew(remote.clone(), id.clone()));
        Ok(Session { remote: remote.clone(), id, renewal })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Destroys the session now. Its locks are released, or their keys deleted.
    ///
    /// # Errors
    /// There is no answer. The session expires in this case.
    pub async fn destroy(self) -> Result<(), ClientError> {
        self.renewal.abort();
        self.remote.put(&format!("/v1/session/destroy/{}", self.id), &[], "").await?;
        Ok(())
    }
}

async fn renew(remote: HttpAgent, id: String) {
    let path = format!("/v1/session/renew/{id}");
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        loop {
            match remote.put(&path, &[], "").await {
                Ok(_) => break,
                // The session has expired. Code that watches its locks will notice that.
                Err(ClientError::Status { status: 404, .. }) => return,
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }
}
