//! Parses the `console` blocks of a page, and compares output with what they show.

/// What the student types.
#[derive(PartialEq, Debug)]
pub(super) enum Input {
    /// A line that starts with `$ `, with its continuation lines.
    Shell(String),
    /// Consecutive lines such as `127.0.0.1:7101> get cart`: each with its port. They are one step,
    /// because a transaction can only be repeated from its start.
    Redis(Vec<RedisLine>),
}

#[derive(PartialEq, Debug)]
pub(super) struct RedisLine {
    pub(super) port: u16,
    pub(super) words: Vec<String>,
    /// The reply in the notation of the test client, or empty if the page omits it.
    pub(super) reply: String,
}

#[derive(PartialEq, Debug)]
pub(super) struct Step {
    /// Where the step starts in the page, from 1.
    pub(super) line: usize,
    pub(super) input: Input,
    /// The output of a shell command, or empty if the page omits it.
    pub(super) output: Vec<String>,
}

pub(super) fn parse(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = (1..).zip(page.lines());
    while lines.any(|(_, text)| text == "```console") {
        let mut block = Vec::new();
        for (line, text) in lines.by_ref().take_while(|(_, text)| *text != "```") {
            add_line(&mut block, line, text);
        }
        steps.append(&mut block);
    }
    steps
}

fn add_line(block: &mut Vec<Step>, line: usize, text: &str) {
    let step = |input| Step {
        line,
        input,
        output: Vec::new(),
    };
    if let Some(command) = text.strip_prefix("$ ") {
        return block.push(step(Input::Shell(command.to_owned())));
    }
    let last = block.last_mut();
    let last = last.map(|step| (&mut step.input, &mut step.output));
    match (last, redis_line(text)) {
        (Some((Input::Redis(lines), _)), Some(command)) => lines.push(command),
        (_, Some(command)) => block.push(step(Input::Redis(vec![command]))),
        (Some((Input::Redis(lines), _)), None) => {
            let reply = &mut lines.last_mut().unwrap().reply;
            *reply = format!("{reply} {}", redis_reply(text)).trim().to_owned();
        }
        (Some((Input::Shell(command), _)), None) if command.ends_with('\\') => {
            *command += &format!("\n{text}");
        }
        (Some((Input::Shell(_), output)), None) => output.push(text.to_owned()),
        (None, None) => panic!("line {line}: a console block must start with a command"),
    }
}

fn redis_line(text: &str) -> Option<RedisLine> {
    let (prompt, command) = text.strip_prefix("127.0.0.1:")?.split_once("> ")?;
    let mut words = Vec::new();
    for (index, part) in command.split('"').enumerate() {
        match index % 2 {
            0 => words.extend(part.split_whitespace().map(str::to_owned)),
            _ => words.push(part.to_owned()),
        }
    }
    Some(RedisLine {
        port: prompt.trim_end_matches("(TX)").parse().ok()?,
        words,
        reply: String::new(),
    })
}

/// Converts a line that `redis-cli` prints to the notation of the test client.
fn redis_reply(text: &str) -> String {
    let numbered = text.split_once(") ");
    let numbered = numbered.filter(|(index, _)| index.parse::<usize>().is_ok());
    let text = numbered.map_or(text, |(_, element)| element);
    match text.strip_prefix("(integer) ") {
        Some(number) => format!(":{number}"),
        None if text == "(nil)" || text.starts_with('"') => text.trim_matches('"').to_owned(),
        None => format!("+{text}"),
    }
}

/// Whether the output has exactly the lines that a page shows, if it shows any.
pub(super) fn matches(shown: &[String], output: &str) -> bool {
    let mut lines = output.lines();
    let mut is_next = |shown| lines.next().is_some_and(|line| fits(shown, line.trim()));
    shown.is_empty() || (shown.iter().all(|shown| is_next(shown)) && lines.next().is_none())
}

/// Whether a line fits a pattern in which `...` stands for any text.
fn fits(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once("...") else {
        return pattern == line;
    };
    line.strip_prefix(start).is_some_and(|rest| {
        let mut ends = (0..=rest.len()).filter_map(|at| rest.get(at..));
        ends.any(|end| fits(pattern, end))
    })
}

#[test]
fn output_must_match_line_by_line() {
    let shown = ["error: ...2 of 3...", "exit code 3"].map(str::to_owned);
    assert!(matches(&shown, "error: got 2 of 3\nexit code 3\n"));
    assert!(!matches(&shown, "error: got 1 of 3\nexit code 3\n"));
    assert!(!matches(&shown, "error: got 2 of 3\nexit code 30\n"));
    assert!(!matches(&shown, "error: got 2 of 3\n"));
    assert!(!matches(&shown, "error: got 2 of 3\nexit code 3\nmore\n"));
}
