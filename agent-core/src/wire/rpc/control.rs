//! The call `Board.Poll`, by which a board fetches and answers an operator's requests. Only Lictor has it (channel.md §9).

/// The method's name.
pub const POLL: &str = "Board.Poll";

/// The action that restarts the board.
pub const RESTART: u8 = 1;
/// The action that blinks its LED. The argument is the duration in seconds.
pub const IDENTIFY: u8 = 2;
/// The action that reads its log. The argument is a position in the ring.
pub const LOGS: u8 = 3;

/// The reply to a call with a crash report, once the servers have stored that. It is no request, and gets no answer.
pub const CRASH_STORED: u64 = pack(0, 4, 0);

/// The status of a request that the board carries out.
pub const DONE: u8 = 0;
/// The status of a request that the firmware has no function for.
pub const UNSUPPORTED: u8 = 1;
/// The status of a request that came over a connection which does not authenticate the server.
pub const UNAUTHENTICATED: u8 = 2;

/// Returns the number that stands for a request. One number is all that a board's decoder keeps of a reply.
pub const fn pack(id: u16, action: u8, argument: u32) -> u64 {
    (id as u64) << 40 | (action as u64) << 32 | argument as u64
}

/// Returns the action and the argument of a request.
pub const fn unpack(request: u64) -> (u8, u32) {
    ((request >> 32) as u8, request as u32)
}
