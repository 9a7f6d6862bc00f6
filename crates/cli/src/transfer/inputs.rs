//! Finds the files that the arguments of `import` name.
//!
//! An import reads its files twice. So a pipe or an object of S3 is first copied to a file without
//! a name, which disappears with the process.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use mds_backup::Reads;
use mds_backup::format::Store;
use mds_transfer::{Error, Result, aof};

use super::progress::Metered;
use super::{ImportArgs, in_file};
use crate::location::open_location;
use crate::output::Failure;

/// The longest manifest of an AOF directory.
const MANIFEST_BYTES_MAX: u64 = 1024 * 1024;

/// The part of an object that one request reads.
const RANGE_BYTES: u64 = 16 * 1024 * 1024;

/// An open file. What is appended to it later is not read.
pub(super) struct Input {
    pub(super) name: String,
    pub(super) file: File,
    pub(super) length: u64,
}

/// One file, or those of one AOF directory in their order.
pub(super) type Shard = Vec<Input>;

fn wrong(name: impl std::fmt::Display, why: impl ToString) -> Error {
    Error::Input(why.to_string()).at(name)
}

impl Input {
    pub(super) fn open(path: &Path) -> Result<Input> {
        let name = path.display().to_string();
        if !fs::metadata(path).map_err(|it| wrong(&name, it))?.is_file() {
            return Err(wrong(name, "it is not a regular file"));
        }
        Input::of(name, File::open(path).map_err(in_file(path))?)
    }

    fn of(name: String, file: File) -> Result<Input> {
        let length = file.metadata()?.len();
        Ok(Input { name, file, length })
    }

    /// Stores what `fill` writes on the file system of the spool.
    fn spooled(
        name: &str,
        spool: &Path,
        fill: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<Input> {
        let existing = spool.ancestors().find(|it| it.is_dir());
        let file =
            tempfile::tempfile_in(existing.unwrap_or(".".as_ref())).map_err(in_file(spool))?;
        fill(&mut Metered::new(&file, format!("receiving {name}"), None))?;
        Input::of(name.to_owned(), file)
    }

    fn piped(name: &str, spool: &Path, mut pipe: impl Read) -> Result<Input> {
        Input::spooled(name, spool, |out| {
            io::copy(&mut pipe, out).map(drop).map_err(in_file(spool))
        })
    }

    fn alone(self) -> Result<Shard> {
        match self.length {
            0 => Err(wrong(self.name, "the file is empty")),
            _ => Ok(vec![self]),
        }
    }
}

pub(super) fn find(args: &ImportArgs) -> Result<Vec<Shard>, Failure> {
    let mut shards = Vec::new();
    for source in &args.sources {
        shards.extend(match source.split_once("://") {
            None => at_path(source, &args.spool)?,
            Some(("s3", path)) => in_bucket(path, args)?,
            // The rest of a URL may have a password.
            Some((scheme, _)) => {
                return Err(Failure::usage(format!(
                    "{scheme}:// cannot be read here: give files and s3:// URLs, or one \
                     redis:// URL alone"
                )));
            }
        });
    }
    Ok(shards)
}

pub(super) fn at_path(name: &str, spool: &Path) -> Result<Vec<Shard>> {
    let path = Path::new(name);
    let shard = match fs::metadata(path).map(|it| it.file_type()) {
        _ if name == "-" && io::stdin().is_terminal() => Err(wrong(
            "standard input",
            "it is a terminal: pipe a file into the command",
        )),
        _ if name == "-" => Input::piped("standard input", spool, io::stdin())?.alone(),
        Ok(kind) if kind.is_dir() => return in_directory(path),
        Ok(kind) if kind.is_fifo() => {
            Input::piped(name, spool, File::open(path).map_err(in_file(path))?)?.alone()
        }
        _ if name.ends_with(".manifest") => of_manifest(path),
        _ => Input::open(path)?.alone(),
    };
    Ok(vec![shard?])
}

fn in_directory(path: &Path) -> Result<Vec<Shard>> {
    let names = fs::read_dir(path).and_then(|entries| {
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        entries
            .map(|it| it.map(name))
            .collect::<io::Result<Vec<_>>>()
    });
    let names = names.map_err(in_file(path))?;
    if let [manifest] = Vec::from_iter(names.iter().filter(|it| it.ends_with(".manifest")))[..] {
        return Ok(vec![of_manifest(&path.join(manifest))?]);
    }
    let dumps = dumps_among(names).map_err(|why| wrong(path.display(), why))?;
    dumps
        .iter()
        .map(|name| Input::open(&path.join(name))?.alone())
        .collect()
}

/// The RDB files among the names in a directory, in a fixed order.
fn dumps_among(mut names: Vec<String>) -> Result<Vec<String>, &'static str> {
    if names
        .iter()
        .any(|it| it.starts_with("appendonlydir") || it.ends_with(".aof"))
    {
        return Err(
            "it has append-only files, which may be newer than an RDB file: give one \
            file, or a local directory with one *.manifest",
        );
    }
    let is_dump = |name: &str| name.trim_end_matches(".gz").ends_with(".rdb");
    names.retain(|name| is_dump(name) && !name.starts_with('.') && !name.contains('/'));
    names.sort_unstable();
    match names.is_empty() {
        true => Err("there are no files named *.rdb or *.rdb.gz, and it is no AOF directory"),
        false => Ok(names),
    }
}

fn of_manifest(path: &Path) -> Result<Shard> {
    let (mut file, mut text) = (Input::open(path)?.file.take(MANIFEST_BYTES_MAX), Vec::new());
    file.read_to_end(&mut text).map_err(in_file(path))?;
    let names = aof::files_of_manifest(&text).map_err(|it| it.at(path.display()))?;
    names
        .into_iter()
        .map(|name| Input::open(&path.with_file_name(name)))
        .collect()
}

/// One object, or the RDB files in a folder.
fn in_bucket(path: &str, args: &ImportArgs) -> Result<Vec<Shard>, Failure> {
    let (folder, name) = path.rsplit_once('/').unwrap_or((path, ""));
    let url = format!("s3://{folder}");
    let location = open_location(&url, None, args.instance_credentials, Reads::Keys)?;
    let store = location.repository().store;
    let names = match name {
        "" => dumps_among(store.list("")?.into_keys().collect())
            .map_err(|why| wrong(store.place(""), why))?,
        name => vec![name.to_owned()],
    };
    let fetch = |name: &String| {
        let fill = |out: &mut dyn Write| download(store, name, out);
        Ok(Input::spooled(&store.place(name), &args.spool, fill)?.alone()?)
    };
    names.iter().map(fetch).collect()
}

fn download(store: &dyn Store, name: &str, out: &mut dyn Write) -> Result<()> {
    let absent = || {
        wrong(
            store.place(name),
            "no such object; end a folder with a slash",
        )
    };
    for start in (0..).step_by(RANGE_BYTES as usize) {
        let part = store
            .get(name, start..start + RANGE_BYTES)?
            .ok_or_else(absent)?;
        out.write_all(&part)?;
        if (part.len() as u64) < RANGE_BYTES {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_gives_its_dumps_unless_an_aof_may_be_newer() {
        let dumps = |names: &str| dumps_among(names.split(' ').map(String::from).collect());
        let found = dumps("b.rdb.gz notes.txt ._a.rdb old/c.rdb a.rdb");
        assert_eq!(found.unwrap(), ["a.rdb", "b.rdb.gz"]);
        for names in [
            "dump.rdb appendonlydir",
            "a.base.rdb a.incr.aof",
            "notes.txt",
        ] {
            assert!(dumps(names).is_err(), "{names}");
        }
    }
}
