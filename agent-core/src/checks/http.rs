//! HTTP checks: a small HTTP/1.1 client over one stream.
//!
//! A status of 2xx is passing, 429 is warning, anything else is critical. Each redirect is followed in a run of its own
//! that begins soon after. While the response arrives, the target of its redirect or its new output is collected in the
//! scratch area of the check's block, beside the current output. Once that area is full, the rest of the response is
//! not read.

mod redirect;
mod response;

use super::{CheckRun, Health};
use crate::{
    local::{AS_GET, CheckJob, HttpJob, Url, state::Output},
    time::Duration,
    wire::rpc::Text,
};
use redirect::{SEPARATOR, resolve};
pub(crate) use response::Response;
use response::{Location, ResponsePart};

/// Maximum number of redirects that are followed. Like Consul, this makes at most ten requests.
const MAX_HOPS: u8 = 9;
/// Wait before the request that follows a redirect, 1 ms. By then the connection of the previous request is free again.
const NEXT: Duration = Duration::from_millis(1);

/// Room for the URL in an output; longer ones are cut.
type Name = Text<200>;

/// Writes the bytes of the request from offset `sent` on to `out`, as many as fit. Returns their number, which is 0 at
/// the end.
pub(crate) fn fill(job: &HttpJob<'_>, sent: usize, out: &mut [u8]) -> usize {
    let Some(url) = Url::parse(job.target) else { return 0 };
    // After a redirect to another host or port, leave out the Host, Authorization and Cookie headers, which are only
    // for the first server.
    let elsewhere = job.target != job.url && Url::parse(job.url).is_none_or(|first| first.authority != url.authority);
    let (method, body) = match job.as_get {
        true if job.method != "HEAD" => ("GET", ""),
        _ => (job.method, job.body),
    };
    let mut window = Window { skip: sent, out, len: 0 };
    let mut put = |text: &str| window.put(text.as_bytes());
    put(method);
    put(" ");
    if !url.path.starts_with('/') {
        put("/");
    }
    put(url.path);
    put(" HTTP/1.1\r\n");
    let mut given = [false; 3];
    for (key, value) in job.headers() {
        if elsewhere && ["host", "authorization", "cookie"].into_iter().any(|own| key.eq_ignore_ascii_case(own)) {
            continue;
        }
        if key.eq_ignore_ascii_case("content-length") {
            continue; // It follows below, and some servers refuse a second one.
        }
        for (seen, name) in given.iter_mut().zip(["host", "user-agent", "accept"]) {
            *seen |= key.eq_ignore_ascii_case(name);
        }
        // A line break inside would start a header of its own.
        if !key.contains(['\r', '\n', ':']) && !value.contains(['\r', '\n']) {
            [key, ": ", value, "\r\n"].into_iter().for_each(&mut put);
        }
    }
    if !given[0] {
        ["Host: ", url.authority, "\r\n"].into_iter().for_each(&mut put);
    }
    if !given[1] {
        put("User-Agent: Consul Health Check\r\n");
    }
    if !given[2] {
        put("Accept: text/plain, text/*, */*\r\n");
    }
    // Some servers refuse these methods without a length.
    if !body.is_empty() || matches!(method, "POST" | "PUT" | "PATCH") {
        put("Content-Length: ");
        let mut digits = Text::<20>::EMPTY;
        digits.push_number(body.len() as u64); // 20 digits hold any length
        put(digits.as_str());
        put("\r\n");
    }
    put("Connection: close\r\n\r\n");
    put(body);
    window.len
}

/// Copies the part of a text that begins at offset `skip` to `out`, as much as fits.
struct Window<'a> {
    skip: usize,
    out: &'a mut [u8],
    len: usize,
}

impl Window<'_> {
    fn put(&mut self, bytes: &[u8]) {
        let skipped = self.skip.min(bytes.len());
        self.skip -= skipped;
        let rest = &bytes[skipped..];
        let taken = rest.len().min(self.out.len() - self.len);
        self.out[self.len..self.len + taken].copy_from_slice(&rest[..taken]);
        self.len += taken;
    }
}

impl CheckRun<'_, '_> {
    /// Takes bytes of the response. Returns true when the run is over and the stream may be closed.
    pub(crate) fn on_http_data(&mut self, response: &mut Response, data: &[u8]) -> bool {
        let (method, url) = self.http_names();
        let (index, mut full) = (self.index, false);
        let local = &mut *self.local;
        let fed = response.feed(data, &mut |part| match part {
            ResponsePart::Status(status) => {
                if let Some((_, check)) = local.scratch(index) {
                    check.scratch_len = 0;
                }
                for part in ["HTTP ", method.as_str(), " ", url.as_str(), ": ", status, " Output: "] {
                    local.scratch_push(index, part.as_bytes());
                }
            }
            ResponsePart::Body(bytes) => full = !local.scratch_push(index, bytes),
            ResponsePart::Redirect => {
                // From the second redirect on, the scratch area already begins with the requested URL.
                let first = local.scratch(index).is_some_and(|(_, check)| check.hops == 0);
                // A relative target cannot be resolved against a truncated URL.
                if first && url.is_whole() {
                    local.scratch_push(index, url.as_str().as_bytes());
                }
                local.scratch_push(index, &[SEPARATOR]);
            }
            ResponsePart::Location(bytes) => {
                local.scratch_push(index, bytes);
            }
        });
        match (fed, response.verdict()) {
            (Ok(true), Some(_)) if response.is_redirect() => {
                if let Err(why) = self.follow(response) {
                    self.fail_http(why);
                }
                true
            }
            (Err(why), _) => {
                self.fail_http(why);
                true
            }
            (Ok(done), Some(health)) if done || full => {
                self.finish(health, &Output::Scratch);
                true
            }
            (Ok(_), _) => false,
        }
    }

    /// Schedules the next request, which goes to the target of the redirect in `response`.
    fn follow(&mut self, response: &Response) -> Result<(), &'static str> {
        let (scratch, check) = self.local.scratch(self.index).ok_or("unregistered")?;
        let is_whole = usize::from(check.scratch_len) < scratch.len();
        let text = scratch.get_mut(..check.scratch_len.into()).unwrap_or_default();
        let target = match response.location {
            Location::Known if is_whole => resolve(text),
            Location::Known => Err("the Location header is too long"),
            Location::Unknown | Location::Arriving => Err("response missing Location header"),
        };
        // From here on the scratch area holds one URL: the new one, or on failure the requested one, which the error
        // names.
        let requested = text.iter().take_while(|&&byte| byte != SEPARATOR).count();
        check.scratch_len = target.unwrap_or(requested) as u16;
        target?;
        let hops = check.hops & !AS_GET;
        if hops == MAX_HOPS {
            return Err("stopped after 10 redirects");
        }
        let as_get = if matches!(response.code, 307 | 308) { check.hops & AS_GET } else { AS_GET };
        check.hops = (hops + 1) | as_get;
        self.local.schedule(self.index, self.now + NEXT);
        Ok(())
    }

    /// The server closed the connection, or it broke. `opened` says whether it had been established.
    pub(crate) fn on_http_end(&mut self, response: &Response, opened: bool) {
        match response.verdict() {
            Some(health) => self.finish(health, &Output::Scratch),
            None if opened => self.fail_http("EOF"),
            None => {
                let mut why = Text::<255>::new("dial tcp ");
                if let Some(CheckJob::Http(job)) = self.job()
                    && let Some(url) = Url::parse(job.target)
                {
                    why.push(url.host.as_bytes());
                    why.push(b":");
                    why.push_number(url.port.into());
                }
                why.push(b": connection failed");
                self.fail_http(why.as_str());
            }
        }
    }

    /// The run took too long. If only a part of the body is missing, the status counts all the same, as in Consul.
    pub(super) fn on_http_timeout(&mut self, verdict: Option<Health>) {
        match verdict {
            Some(health) => self.finish(health, &Output::Scratch),
            None => self.fail_http("context deadline exceeded (Client.Timeout exceeded while awaiting headers)"),
        }
    }

    /// Ends the run with the output `Get "<url>": why`, which is how Go's client words its errors.
    fn fail_http(&mut self, why: &str) {
        let (method, _) = self.http_names();
        // An empty part of the output stands for the check's own URL.
        let target = match self.job() {
            Some(CheckJob::Http(job)) if job.target != job.url && Url::parse(job.target).is_some() => {
                Name::new(job.target)
            }
            _ => Name::EMPTY,
        };
        let mut verb = Text::<16>::EMPTY;
        for (nth, byte) in method.as_str().bytes().enumerate() {
            verb.push(&[if nth == 0 { byte.to_ascii_uppercase() } else { byte.to_ascii_lowercase() }]);
        }
        let parts = [verb.as_str(), " \"", target.as_str(), "\": ", why];
        self.finish(Health::Critical, &Output::Parts(&parts));
    }

    /// The method and the URL of the check.
    fn http_names(&self) -> (Text<16>, Name) {
        match self.job() {
            Some(CheckJob::Http(job)) => (Text::new(job.method), Name::new(job.url)),
            _ => (Text::EMPTY, Name::EMPTY),
        }
    }
}
