//! The files of the player, which a release build contains for `check --open`.

use rust_embed::Embed;

#[derive(Embed)]
#[folder = "../../crates/http/page"]
#[prefix = "crates/http/page/"]
struct Lab;

#[derive(Embed)]
#[folder = "../stages/page"]
#[prefix = "course/stages/page/"]
struct Stages;

pub(crate) fn file(path: &str) -> Option<Vec<u8>> {
    let file = Lab::get(path).or_else(|| Stages::get(path))?;
    Some(file.data.into_owned())
}
