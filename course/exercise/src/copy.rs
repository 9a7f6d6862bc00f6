//! The student's copy of the source.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fmt, fs, io, process};

use mds_exercise::source::{NOT_WRITTEN, blank, expand_planted, function};

use crate::Result;
use crate::catalog::Exercise;
use crate::compile::Build;

/// The file in a copy that has its task.
pub(crate) const TASK_FILE: &str = "TASK.txt";

/// What a build needs of the repository.
const SOURCES: [&str; 6] = [
    "Cargo.toml",
    "Cargo.lock",
    "rustfmt.toml",
    "crates",
    "course",
    "testing",
];

/// The manifest that gives the tests of all crates the same dependencies.
const TEST_DEPENDENCIES: &str = "testing/testdeps/Cargo.toml";

/// A copy has that manifest up to this line. The rest would only lengthen a student's first build.
const CUT: &str = "# `cargo exercise` leaves the rest out";

/// The directory in which a student solves one exercise. It may not exist yet.
pub(crate) struct WorkingCopy {
    pub(crate) exercise: &'static Exercise,
    pub(crate) path: PathBuf,
}

/// Its path, from the current directory if it is below that.
impl fmt::Display for WorkingCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        shown(&self.path).display().fmt(f)
    }
}

/// A path from the current directory, if it is below that.
pub(crate) fn shown(path: &Path) -> &Path {
    let here = env::current_dir().unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path)
}

/// Makes a directory, which `fill` writes under another name: an interruption leaves no part of it.
pub(crate) fn create(path: &Path, fill: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let name = path.file_name().unwrap_or_default().display();
    let partial = path.with_file_name(format!(".{name}-{}", process::id()));
    // Renaming fails if a directory with files has appeared there meanwhile.
    let created = fill(&partial).and_then(|()| Ok(fs::rename(&partial, path)?));
    created.map_err(|error| {
        let _ = fs::remove_dir_all(&partial);
        format!("cannot create {}: {error}", shown(path).display()).into()
    })
}

impl WorkingCopy {
    pub(crate) fn of(exercise: &'static Exercise, dir: &Path) -> WorkingCopy {
        let path = dir.join(exercise.name);
        WorkingCopy { exercise, path }
    }

    pub(crate) fn exists(&self) -> bool {
        self.path.symlink_metadata().is_ok()
    }

    /// Copies the repository and blanks the exercise.
    pub(crate) fn create(&self, root: &Path) -> Result<()> {
        create(&self.path, |partial| self.fill(root, partial))
    }

    /// Mirrors it to the build directory in `target`.
    pub(crate) fn build(&self, target: &Path) -> Result<Build> {
        if !self.path.join("Cargo.toml").exists() {
            let command = format!("cargo exercise start {}", self.exercise.name);
            return Err(format!("{self} has no copy yet: run `{command}`").into());
        }
        let mut build = Build::lock(target)?;
        build.hold(&self.path)?;
        Ok(build)
    }

    fn fill(&self, root: &Path, to: &Path) -> Result<()> {
        mirror(root, to)?;
        let manifest = fs::read_to_string(to.join(TEST_DEPENDENCIES))?;
        let end = manifest.find(CUT);
        let end = end.ok_or_else(|| format!("{TEST_DEPENDENCIES} lacks the line {CUT:?}"))?;
        fs::write(to.join(TEST_DEPENDENCIES), &manifest[..end])?;
        for (file, names) in self.exercise.blanks {
            let source = blanked(&fs::read_to_string(to.join(file))?, names);
            fs::write(
                to.join(file),
                source.map_err(|why| format!("{file}: {why}"))?,
            )?;
        }
        Ok(fs::write(to.join(TASK_FILE), self.exercise.task)?)
    }

    /// The task, where the functions are, and what to do next.
    pub(crate) fn task(&self) -> String {
        let Exercise { name, title, .. } = self.exercise;
        let mut text = format!(
            "{title}\n\n{}\nWrite these functions:\n",
            self.exercise.task
        );
        for (file, names) in self.exercise.blanks {
            let source = fs::read_to_string(self.path.join(file)).unwrap_or_default();
            for name in *names {
                let line = function(&source, name).map_or(1, |it| it.line + 1);
                text += &format!("  {name:<14}{self}/{file}:{line}\n");
            }
        }
        text + &format!("\nThen run: cargo exercise check {name}")
    }

    /// Whether one of its functions is still blank.
    pub(crate) fn has_blanks(&self) -> bool {
        let source = |file| fs::read_to_string(self.path.join(file)).unwrap_or_default();
        (self.exercise.blanks.iter()).any(|(file, _)| source(file).contains(NOT_WRITTEN))
    }
}

/// A file as the student gets it: these functions blank, and no planted bugs.
pub(crate) fn blanked(source: &str, names: &[&str]) -> std::result::Result<String, String> {
    let source = expand_planted(source, None)?;
    (names.iter()).try_fold(source, |source, name| blank(&source, name))
}

/// Makes the sources in `to` equal to those in `from`. Files that are equal keep their times.
pub(crate) fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    (SOURCES.iter()).try_for_each(|name| mirror_entry(&from.join(name), &to.join(name)))
}

fn mirror_entry(from: &Path, to: &Path) -> io::Result<()> {
    // What is neither may be an editor's lock, which is a link to nothing.
    let is_directory = from.is_dir() && !from.is_symlink();
    let is_file = from.is_file();
    if to.is_dir() && !is_directory {
        fs::remove_dir_all(to)?;
    } else if to.is_file() && !is_file {
        fs::remove_file(to)?;
    }
    if is_file {
        let content = fs::read(from)?;
        if fs::read(to).ok().as_ref() != Some(&content) {
            fs::write(to, content)?;
        }
    } else if is_directory {
        fs::create_dir_all(to)?;
        let entries = fs::read_dir(from)?.chain(fs::read_dir(to)?);
        let names = entries.map(|entry| Ok(entry?.file_name()));
        for name in names.collect::<io::Result<std::collections::BTreeSet<_>>>()? {
            mirror_entry(&from.join(&name), &to.join(&name))?;
        }
    }
    Ok(())
}

/// A number that changes with the sources in a directory.
pub(crate) fn fingerprint(directory: &Path) -> io::Result<u64> {
    let mut hasher = DefaultHasher::new();
    let mut waiting = Vec::from(SOURCES.map(PathBuf::from));
    while let Some(name) = waiting.pop() {
        let path = directory.join(&name);
        if path.is_file() {
            (name, fs::read(path)?).hash(&mut hasher);
        } else if path.is_dir() && !path.is_symlink() {
            let entries = fs::read_dir(path)?.map(|entry| Ok(name.join(entry?.file_name())));
            waiting.extend(entries.collect::<io::Result<std::collections::BTreeSet<_>>>()?);
        }
    }
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_mirror_follows_changes_and_leaves_the_rest_alone() {
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| dir.path().join(name).join("crates"));
        let update = || mirror(from.parent().unwrap(), to.parent().unwrap()).unwrap();
        fs::create_dir_all(from.join("gone")).unwrap();
        for name in ["same", "edited", "gone/file"] {
            fs::write(from.join(name), "old").unwrap();
        }
        update();
        let same = fs::File::options()
            .write(true)
            .open(to.join("same"))
            .unwrap();
        same.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let number = |crates: &Path| fingerprint(crates.parent().unwrap()).unwrap();
        assert_eq!(number(&from), number(&to));
        fs::write(from.join("edited"), "new").unwrap();
        assert_ne!(number(&from), number(&to));
        fs::remove_dir_all(from.join("gone")).unwrap();
        update();
        let modified = fs::metadata(to.join("same")).unwrap().modified().unwrap();
        assert_eq!(modified, SystemTime::UNIX_EPOCH);
        assert_eq!(fs::read(to.join("edited")).unwrap(), b"new");
        assert!(!to.join("gone").exists());
    }
}
