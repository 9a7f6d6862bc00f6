//! `config`, and how any command that needs one gets its node configuration.

use clap::Args;
use mds_cli::client::{AUTHORITY_VARIABLE, PASSWORD_VARIABLE, USER_VARIABLE};
use mds_cli::keyspace::DB_VARIABLE;
use mds_cli::output::{self, Failure};

use crate::config::{self, ConfigFlags, Effective, Origin};
use crate::http::admin::config_fields;

/// Terminals as wide as this have room for all columns beside each other.
const WIDE_COLUMNS: u16 = 140;

/// The width of the table in a pipe or a file.
const PIPED_COLUMNS: u16 = 100;

/// Variables that a node's environment may have for the commands that are run beside it.
const CLIENT_VARIABLES: [&str; 8] = [
    AUTHORITY_VARIABLE,
    DB_VARIABLE,
    PASSWORD_VARIABLE,
    USER_VARIABLE,
    crate::start::TOKEN_VARIABLE,
    mds_cli::transfer::backup::KEEP_VARIABLE,
    mds_cli::transfer::backup::KEY_FILE_VARIABLE,
    mds_cli::transfer::backup::LOCATION_VARIABLE,
];

/// Arguments of `config`.
#[derive(Args, Debug)]
pub(super) struct ConfigArgs {
    /// Print JSON
    #[arg(long, conflicts_with = "toml")]
    json: bool,
    /// Print the configuration as a TOML file
    #[arg(long)]
    toml: bool,
    #[command(flatten)]
    flags: ConfigFlags,
}

/// The configuration of a node started here and now with these flags.
pub(super) fn load(flags: &ConfigFlags) -> Result<Effective, Failure> {
    note_mistyped_variables();
    let env = |name: &str| std::env::var(name).ok();
    let effective = Effective::load(flags, &env).map_err(Failure::usage)?;
    check_effect(&effective, flags)?;
    Ok(effective)
}

/// Names each variable that resembles a setting but is none.
pub(super) fn note_mistyped_variables() {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let names = names.filter(|name| !CLIENT_VARIABLES.contains(&name.as_str()));
    for doubt in names.filter_map(|name| config::mistyped(&name)) {
        output::note(doubt);
    }
}

/// Refuses a flag that has no effect, and notes any other such setting.
pub(super) fn check_effect(effective: &Effective, flags: &ConfigFlags) -> Result<(), Failure> {
    for (name, needed) in effective.config.without_effect() {
        // Files and variables are often shared among nodes; a flag is meant for this one.
        if flags.values.contains_key(name) {
            let flag = name.replace('_', "-");
            return Err(Failure::usage(format!(
                "--{flag} has no effect without {needed}: set that too, or omit the flag"
            )));
        }
        output::note(format!("{name} has no effect without {needed}"));
    }
    Ok(())
}

pub(super) fn config(args: &ConfigArgs) -> Result<(), Failure> {
    let effective = load(&args.flags)?;
    if args.toml {
        return output::print(effective.to_toml().as_bytes());
    }
    let fields = config_fields(&effective);
    if args.json {
        return output::json(&fields);
    }
    let is_wide = output::columns().is_some_and(|columns| columns >= WIDE_COLUMNS);
    let heads = [
        "field",
        "value",
        "source",
        "default",
        "description and caution",
    ];
    let mut table = match is_wide {
        true => output::table(&heads),
        false => output::table(&[heads[0], "value (source), description and caution"]),
    };
    if output::columns().is_none() {
        table.set_content_arrangement(comfy_table::ContentArrangement::Dynamic);
        table.set_width(PIPED_COLUMNS);
    }
    for (field, origin) in fields.iter().zip(&effective.origins) {
        let origin = match origin {
            Origin::Default => origin.to_string(),
            _ => output::good_or_bad(true, &origin.to_string()),
        };
        let name = format!("{}\n[{}]", field.name, field.unit);
        let meaning = format!("{}\n{}", field.meaning, field.breaks);
        let value = field.value.clone();
        if is_wide {
            table.add_row([name, value, origin, field.default.clone(), meaning]);
        } else {
            let shown = if value.is_empty() { "(empty)" } else { &value };
            table.add_row([name, format!("{shown} ({origin})\n{meaning}")]);
        }
    }
    output::line(table)?;
    output::line(
        "A --flag overrides MYDATASTORE_FIELD, which overrides `field = ...` in the TOML file.\nN, \
         R, W and the number of partitions are cluster-wide: see `mydatastore init --help`.",
    )?;
    Ok(())
}
