//! `user`: who may do what.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use mds_http::percent_encode;
use mds_http::users::{UserBody, UsersBody};
use ureq::http::{Method, StatusCode};

use super::NodeArgs;
use crate::client::{Call, Client, ask, first_line};
use crate::output::{self, Failure};

/// Arguments of `user`.
#[derive(Args, Debug)]
pub struct UserArgs {
    #[command(subcommand)]
    act: Act,
}

#[derive(Subcommand, Debug)]
enum Act {
    /// List all users and their permissions
    List(NodeArgs),
    /// Create a user, or change its password or permissions
    Set(SetArgs),
    /// Delete a user and close its connections
    Delete {
        /// User name
        name: String,
        #[command(flatten)]
        node: NodeArgs,
    },
}

#[derive(Args, Debug)]
struct SetArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prompt for a new password, which replaces all existing ones
    #[arg(long)]
    new_password: bool,
    /// Read a new password from the first line of this file; it replaces all existing ones
    #[arg(long, value_name = "FILE", conflicts_with = "new_password")]
    new_password_file: Option<PathBuf>,
    /// User name; clients that do not log in are the user `default`
    name: String,
    /// Redis ACL rules to apply, such as `on`, `off`, `~KEYS`, `+@read` or `-flushall`
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    rules: Vec<String>,
}

/// Runs `user`.
pub fn user(args: &UserArgs) -> Result<(), Failure> {
    match &args.act {
        Act::List(node) => list(node),
        Act::Set(set) => change(set),
        Act::Delete { name, node } => {
            let call = Call::new(Method::DELETE, path(name));
            node.client()?.call(&call)?.success()?;
            let document = serde_json::json!({ "deleted": name });
            output::json_or_line(node.json, &document, format!("user {name} deleted"))
        }
    }
}

pub(super) fn path(name: &str) -> String {
    format!("/v1/users/{}", percent_encode(name.as_bytes()))
}

fn list(node: &NodeArgs) -> Result<(), Failure> {
    let body: UsersBody = node.client()?.get("/v1/users")?;
    let mut table = output::table(&["user", "enabled", "password", "permissions"]);
    for user in &body.users {
        table.add_row(row(user));
    }
    output::json_or_line(node.json, &body, table)
}

fn row(user: &UserBody) -> [String; 4] {
    let password = match user.passwords {
        None if !user.is_on => "none".to_owned(),
        None => output::good_or_bad(false, "not required"),
        Some(0) => "not set".to_owned(),
        Some(1) => "yes".to_owned(),
        Some(count) => format!("{count} passwords"),
    };
    let may_log_in = if user.is_on { "yes" } else { "no" };
    [
        output::harmless(&user.name),
        may_log_in.to_owned(),
        password,
        output::harmless(&user.rules),
    ]
}

fn change(args: &SetArgs) -> Result<(), Failure> {
    // Behind the name everything is a rule, also what was meant as an option.
    let (options, mut rules): (Vec<_>, Vec<_>) = {
        let rules = args.rules.iter().cloned();
        rules.partition(|rule| rule == "--new-password" || rule == "--json")
    };
    if let Some(secret) = rules.iter().find(|rule| rule.starts_with(['>', '<'])) {
        let sign = &secret[..1];
        return Err(Failure::usage(format!(
            "`{sign}...` would expose the password in the process list: use --new-password or \
             --new-password-file"
        )));
    }
    if let Some(index) = rules.iter().position(|rule| rule.starts_with("--")) {
        return Err(Failure::usage(format!(
            "ACL rule {} begins with `--`: put options before the user name",
            index + 1
        )));
    }
    let asks = args.new_password || options.iter().any(|option| option == "--new-password");
    if asks && args.new_password_file.is_some() {
        return Err(Failure::usage(
            "give only one of --new-password and --new-password-file",
        ));
    }
    let has_password = asks || args.new_password_file.is_some();
    if has_password && rules.iter().any(|rule| rule.eq_ignore_ascii_case("nopass")) {
        return Err(Failure::usage(
            "the rule `nopass` would remove the new password: omit one of the two",
        ));
    }
    let client = args.node.client()?;
    let password = match &args.new_password_file {
        Some(file) => Some(first_line(file)?),
        None if asks => Some(ask_twice(&args.name)?),
        None => None,
    };
    let added = added_rules(&rules, password, is_new(&client, &args.name)?);
    // An error names a rule by its position, so those of the user come first.
    rules.extend(added);
    let reply = client.call(&Call::new(Method::PUT, path(&args.name)).json(&rules))?;
    let user: UserBody = reply.success()?.json()?;
    let is_json = args.node.json || options.iter().any(|option| option == "--json");
    let [name, may_log_in, password, rules] = row(&user);
    let text = format!("{name}: enabled: {may_log_in}; password: {password}; permissions: {rules}");
    output::json_or_line(is_json, &user, text)
}

/// The rules that follow those of the user, to set a password and to enable a new user.
fn added_rules(rules: &[String], password: Option<String>, is_new: bool) -> Vec<String> {
    let mut added = Vec::new();
    let disables = |rule: &String| matches!(&*rule.to_lowercase(), "off" | "reset");
    if is_new && !rules.iter().any(disables) {
        added.push("on".to_owned());
    }
    if let Some(password) = password {
        added.extend(["resetpass".to_owned(), format!(">{password}")]);
        // The hashes that the same command gives stay valid.
        let resets = |rule: &String| matches!(&*rule.to_lowercase(), "reset" | "resetpass");
        let in_force = rules.rsplit(resets).next().unwrap_or_default().iter();
        added.extend(
            in_force
                .filter(|rule| rule.starts_with(['#', '!']))
                .cloned(),
        );
    }
    added
}

fn is_new(client: &Client, name: &str) -> Result<bool, Failure> {
    let reply = client.call(&Call::get(path(name)))?;
    match reply.status {
        StatusCode::NOT_FOUND => Ok(true),
        _ => reply.success().map(|_| false),
    }
}

fn ask_twice(name: &str) -> Result<String, Failure> {
    let alternative = "--new-password-file";
    let password = ask(&format!("New password for {name}: "), alternative)?;
    let repeated = ask("Repeat the password: ", alternative)?;
    if password != repeated || password.is_empty() {
        return Err(Failure::usage(
            "the passwords are empty or do not match; nothing was changed",
        ));
    }
    Ok(password)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_added_rules_undo_none_of_the_user() {
        for (rules, is_new, added) in [
            ("~*", true, "on resetpass >new"),
            ("~*", false, "resetpass >new"),
            ("OFF", true, "resetpass >new"),
            ("#1 reset #2 ~*", true, "resetpass >new #2"),
        ] {
            let rules = Vec::from_iter(rules.split(' ').map(str::to_owned));
            let password = Some("new".to_owned());
            assert_eq!(added_rules(&rules, password, is_new).join(" "), added);
        }
    }
}
