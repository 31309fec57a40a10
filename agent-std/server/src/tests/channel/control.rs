//! Who may restart a board or read its log, and how a request reaches the board.

use agent_core::wire::rpc::control::{LOGS, POLL, RESTART, UNSUPPORTED, unpack};

use super::{
    remote::{ID, heartbeat},
    *,
};

impl Site {
    async fn request(&self, token: &str, action: u8) -> Result<BoardReply, RpcError> {
        let request = BoardRequest { node: "OVEN".into(), action, token: token.into(), ..<_>::default() };
        self.rpc.call("Board.Request", &request).await
    }

    async fn failure(&self) -> (BoardFailure, String) {
        self.request(MASTER, RESTART).await.unwrap().failure.unwrap()
    }

    /// The remote board `oven`, registered with this node metadata.
    async fn oven(&self, meta: Value) -> Board {
        self.set("board", true, None).await;
        let mut board = self.open("board").await.unwrap();
        board.call("Board.Heartbeat", heartbeat(json!({}))).await;
        let node = json!({"Node": "oven", "ID": ID, "Address": "10.0.0.1", "NodeMeta": meta, "Token": "board"});
        assert_eq!(board.call("Catalog.Register", node).await, json!({}));
        board
    }
}

impl Board {
    /// Waits for a wake-up, and fetches the request.
    async fn fetch(&mut self) -> u64 {
        while self.call("Board.Heartbeat", heartbeat(json!({"Wait": true}))).await["Changed"] != 8 {}
        self.call(POLL, json!({"Node": "oven", "Token": "board"})).await["Request"].as_u64().unwrap()
    }
}

#[tokio::test]
async fn only_an_operator_makes_requests_and_only_the_board_answers_them() {
    let site = Site::start().await;
    let mut board = site.oven(json!({"lictor-start": "4"})).await;
    for (token, action) in [("", RESTART), ("", LOGS), ("board", RESTART), ("board", LOGS)] {
        assert!(site.request(token, action).await.unwrap_err().kind().is_denied(), "{token}");
    }
    let request = json!({"Node": "oven", "Action": RESTART, "Token": MASTER});
    let refusal = site.admitted("board").await.call("Board.Request", request).await;
    assert_eq!(refusal, "rpc: can't find method Board.Request");
    for (node, token) in [("fridge", "board"), ("fridge", MASTER), ("oven", "")] {
        assert_eq!(board.call(POLL, json!({"Node": node, "Token": token})).await, "Permission denied");
    }
    for status in [0, UNSUPPORTED] {
        let (reply, ()) = tokio::join!(site.request(MASTER, RESTART), async {
            let request = board.fetch().await;
            assert_eq!(unpack(request).0, RESTART);
            let answer = json!({"Node": "oven", "Token": "board", "Answered": request, "Start": "4", "Status": status});
            assert_eq!(board.call(POLL, answer).await, json!({}));
        });
        match reply.unwrap() {
            BoardReply { failure: None, start, .. } => assert_eq!((status, start.as_str()), (0, "4")),
            BoardReply { failure: Some((_, text)), .. } => assert!(status != 0 && text.contains("cannot restart")),
        }
    }
}

#[tokio::test]
async fn a_request_that_cannot_work_names_the_cause_and_is_never_carried_out_later() {
    let site = Site::start().await;
    assert_eq!(site.failure().await.0, BoardFailure::NoBoard);
    site.oven(json!({"board": "pico"})).await;
    assert!(site.failure().await.1.contains("it needs Lictor 0.2.0 or later"));

    let mut board = site.oven(json!({"lictor-start": "4"})).await;
    tokio::time::pause();
    let reply = site.request(MASTER, RESTART).await.unwrap();
    tokio::time::resume();
    assert_eq!(reply.repeat_for, Some(65));
    let (kind, text) = reply.failure.unwrap();
    assert!(kind == BoardFailure::NoAnswer && text.contains("within 20 s, so the request was dropped"), "{text}");
    assert_eq!(board.call(POLL, json!({"Node": "oven", "Token": "board"})).await, json!({}));
}

#[tokio::test]
async fn a_restart_that_may_have_arrived_is_not_repeated() {
    let site = Site::start().await;
    let mut board = site.oven(json!({"lictor-start": "4"})).await;
    let (reply, ()) = tokio::join!(site.request(MASTER, RESTART), async {
        board.fetch().await;
        tokio::time::pause();
    });
    let reply = reply.unwrap();
    assert_eq!(reply.repeat_for, None);
    assert!(reply.is_unconfirmed);
    assert!(reply.failure.unwrap().1.contains("may have restarted"));
}
