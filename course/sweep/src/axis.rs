//! The parameters that a sweep varies.

/// The name of the axis that `--over-time` adds.
pub(crate) const TIME: &str = "time";

/// Parameters that vary together, and their values.
#[derive(Clone, PartialEq, Debug)]
pub struct Axis {
    /// The parameters, separated by commas.
    pub name: String,
    /// At least one, and no two alike.
    pub values: Vec<String>,
}

impl Axis {
    /// Parses `w=1,2,3` or `r,w=1,2`. A comma within parentheses separates nothing.
    ///
    /// # Errors
    /// Says what is wrong with the text.
    pub fn parse(text: &str) -> Result<Axis, String> {
        let (name, list) = text.split_once('=').unwrap_or((text, ""));
        let mut depth = 0;
        let values = list.split(|letter| {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            letter == ',' && depth == 0
        });
        let axis = Axis {
            name: name.to_owned(),
            values: values.map(|value| value.trim().to_owned()).collect(),
        };
        for (place, value) in axis.values.iter().enumerate() {
            if value.is_empty() || text.contains('&') || value.contains(char::is_control) {
                return Err("expected a parameter and its values, such as r=1,2,3".to_owned());
            }
            if axis.values[..place].contains(value) {
                return Err(format!("the value {value} is given twice"));
            }
        }
        if axis.varies("seed") {
            return Err("--seeds varies the seed".to_owned());
        }
        Ok(axis)
    }

    /// The parameters that get its values.
    pub fn parameters(&self) -> impl Iterator<Item = &str> {
        self.name.split(',')
    }

    /// Whether this parameter gets its values.
    pub fn varies(&self, parameter: &str) -> bool {
        self.parameters().any(|name| name == parameter)
    }

    /// Whether it has acts outside of parentheses, which may have been meant as one list.
    pub fn has_bare_acts(&self) -> bool {
        self.varies("acts") && self.values.iter().any(|value| !value.starts_with('('))
    }

    /// All combinations of one value of each axis. The first axis changes fastest.
    pub fn combinations(axes: &[Axis]) -> Vec<Vec<String>> {
        let Some((first, others)) = axes.split_first() else {
            return vec![Vec::new()];
        };
        let mut all = Vec::new();
        for rest in Axis::combinations(others) {
            for value in &first.values {
                all.push([value].into_iter().chain(&rest).cloned().collect());
            }
        }
        all
    }
}
