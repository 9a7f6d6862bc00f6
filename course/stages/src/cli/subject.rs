//! What `check` judges: the systems of a student's crate, or a program in another language.

use mds_viewer::PageFiles;

use crate::system::System;

/// Runs on the thread that judges a stage, before the first call of a node.
pub type Setup = Box<dyn FnOnce() -> System + Send>;

/// A student's solutions of the stages.
pub trait Subject {
    /// Where `--open` finds the files of the player.
    const PAGE_FILES: PageFiles;
    /// What is added to the verdict on a call that does not return.
    const ADVICE_ON_HANG: &str;

    /// Prepares the solution of a stage.
    ///
    /// # Errors
    /// The solution cannot be found or started.
    fn enter(&mut self, stage: usize) -> Result<Setup, String>;

    /// Ends what [`Subject::enter`] has started.
    fn leave(&mut self) {}
}

pub(super) struct Crate<'a> {
    pub(super) systems: &'a [System],
    /// The value of `--system`.
    pub(super) chosen: Option<String>,
}

impl Subject for Crate<'_> {
    const PAGE_FILES: PageFiles = mds_viewer::source_tree;
    const ADVICE_ON_HANG: &'static str = "";

    fn enter(&mut self, stage: usize) -> Result<Setup, String> {
        let marked = self
            .systems
            .iter()
            .find(|system| system.stages.contains(&stage));
        let system = match (self.chosen.as_deref(), marked) {
            (None, Some(system)) => *system,
            (name, _) => System::find(self.systems, name)?,
        };
        Ok(Box::new(move || system))
    }
}
