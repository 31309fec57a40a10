//! Draws a QR code with text.

use anstyle::{Ansi256Color, Style};
use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2};

/// Themes change the first 16 colours of a terminal, but not these.
const WHITE: Ansi256Color = Ansi256Color(231);
const BLACK: Ansi256Color = Ansi256Color(16);

/// Returns the lines of the code. Its light parts are the characters, so without colours it needs a dark background. `None`: the
/// text is too long for a code.
pub(super) fn draw(text: &str, has_colours: bool) -> Option<String> {
    // A screen has no scratches, and the smallest code fits into more windows.
    let code = QrCode::with_error_correction_level(text, EcLevel::L).ok()?;
    let picture = code.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build();
    let style = if has_colours { WHITE.on(BLACK) } else { Style::new() };
    Some(Vec::from_iter(picture.lines().map(|line| format!("{style}{line}{style:#}"))).join("\n"))
}
