//! Probability distributions of delays, written as text. All times are milliseconds.
//!
//! | Text | Distribution |
//! |---|---|
//! | `5` | constant |
//! | `uniform(8,14)` | uniform between the two |
//! | `exp(2)`, `exp(rate=0.5)` | exponential, by its mean or its rate |
//! | `pareto(1,1.5)` | Pareto, by its minimum and its shape |
//! | `lognormal(2,0.5)` | log-normal, by its median and the standard deviation of its logarithm |
//! | `0.9*1+0.1*exp(20)` | a mixture, whose probabilities add up to 1 |

use std::f64::consts::TAU;
use std::str::FromStr;

use crate::random::Random;

/// No delay is longer, however heavy the tail, milliseconds.
const DELAY_MS_MAX: f64 = 60_000.0;

/// Components of a mixture, at most.
const COMPONENTS_MAX: usize = 8;

/// By how much the probabilities of a mixture may miss 1, so that thirds can be written.
const SUM_TOLERANCE: f64 = 0.002;

const EXPECTED: &str = "expected milliseconds, uniform(MIN,MAX), exp(MEAN), exp(rate=RATE), \
                        pareto(MIN,SHAPE), lognormal(MEDIAN,SIGMA), or a mixture such as \
                        0.9*1+0.1*exp(20)";

/// A distribution of delays: components, each with its probability.
#[derive(Clone, PartialEq, Debug)]
pub struct Distribution(Vec<(f64, Component)>);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Component {
    Uniform { min: f64, max: f64 },
    Exponential { mean: f64 },
    Pareto { min: f64, shape: f64 },
    LogNormal { median: f64, sigma: f64 },
}

impl Distribution {
    /// Draws a delay, nanoseconds.
    pub fn draw_ns(&self, random: &mut Random) -> u64 {
        let mut rest = random.fraction();
        let drawn = self.0.iter().find(|(probability, _)| {
            rest -= probability;
            rest <= 0.0
        });
        let ms = drawn.or(self.0.last()).map_or(0.0, |it| it.1.draw(random));
        (ms.min(DELAY_MS_MAX) * 1e6).round() as u64
    }
}

impl Component {
    fn draw(self, random: &mut Random) -> f64 {
        let fraction = random.fraction();
        match self {
            Component::Uniform { min, max } => min + (max - min) * fraction,
            Component::Exponential { mean } => -mean * fraction.ln(),
            Component::Pareto { min, shape } => min * fraction.powf(-1.0 / shape),
            Component::LogNormal { median, sigma } => {
                // The Box-Muller transform.
                let normal = (-2.0 * fraction.ln()).sqrt() * (TAU * random.fraction()).cos();
                median * (sigma * normal).exp()
            }
        }
    }

    fn parse(text: &str) -> Result<Component, String> {
        let Some((name, arguments)) = text.strip_suffix(')').and_then(|it| it.split_once('('))
        else {
            let ms = number(text).map_err(|why| format!("{why}; {EXPECTED}"))?;
            return Ok(Component::Uniform { min: ms, max: ms });
        };
        let positive = |text: &str| match number(text)? {
            0.0 => Err(format!("{name} needs numbers above 0")),
            number => Ok(number),
        };
        Ok(match (name, arguments.split_once(',')) {
            ("uniform", Some((min, max))) => {
                let (min, max) = (number(min)?, number(max)?);
                if min > max {
                    return Err(format!("in `{text}` the minimum is above the maximum"));
                }
                Component::Uniform { min, max }
            }
            ("exp", None) => Component::Exponential {
                mean: match arguments.strip_prefix("rate=") {
                    Some(rate) => 1.0 / positive(rate)?,
                    None => positive(arguments)?,
                },
            },
            ("pareto", Some((min, shape))) => Component::Pareto {
                min: positive(min)?,
                shape: positive(shape)?,
            },
            ("lognormal", Some((median, sigma))) => Component::LogNormal {
                median: positive(median)?,
                sigma: number(sigma)?,
            },
            _ => return Err(format!("`{text}` is not a distribution; {EXPECTED}")),
        })
    }
}

fn number(text: &str) -> Result<f64, String> {
    let number = text.parse().ok();
    let number = number.filter(|number| (0.0..=DELAY_MS_MAX).contains(number));
    number.ok_or_else(|| format!("`{text}` is not a number from 0 to {DELAY_MS_MAX}"))
}

impl FromStr for Distribution {
    type Err = String;

    fn from_str(text: &str) -> Result<Distribution, String> {
        let text = text.replace(' ', "");
        let (mut components, mut sum) = (Vec::new(), 0.0);
        for term in text.split('+') {
            if components.len() == COMPONENTS_MAX {
                return Err(format!("a mixture has at most {COMPONENTS_MAX} components"));
            }
            let (probability, component) = match term.split_once('*') {
                Some((probability, component)) => (number(probability)?, component),
                None => (1.0, term),
            };
            sum += probability;
            components.push((probability, Component::parse(component)?));
        }
        if (sum - 1.0).abs() > SUM_TOLERANCE {
            return Err(format!(
                "the probabilities of the mixture add up to {sum:.3}, not 1; write it like \
                 0.9*1+0.1*exp(20)"
            ));
        }
        Ok(Distribution(components))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_have_the_quantiles_of_their_distribution() {
        for (text, median, p90) in [
            ("5", 5.0, 5.0),
            ("uniform(8, 14)", 11.0, 13.4),
            ("exp(2)", 1.386, 4.605),
            ("exp(rate=0.5)", 1.386, 4.605),
            ("pareto(3,2)", 4.243, 9.487),
            ("lognormal(2,0.5)", 2.0, 3.796),
            ("0.8*1 + 0.2*uniform(10,20)", 1.0, 15.0),
            ("pareto(1,0.001)", DELAY_MS_MAX, DELAY_MS_MAX),
        ] {
            let (distribution, mut random) = (Distribution::from_str(text), Random::new(1));
            let distribution = distribution.unwrap();
            let mut drawn = Vec::from_iter((0..50_000).map(|_| distribution.draw_ns(&mut random)));
            drawn.sort_unstable();
            for (place, expected) in [(25_000, median), (45_000, p90)] {
                let ms = drawn[place] as f64 / 1e6;
                assert!((ms / expected - 1.0).abs() < 0.03, "{text}: {ms}");
            }
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, why) in [
            ("", "expected milliseconds, uniform"),
            ("-1", "`-1` is not a number from 0 to 60000"),
            ("NaN", "`NaN` is not a number"),
            ("normal(1,2)", "`normal(1,2)` is not a distribution"),
            ("pareto(1)", "`pareto(1)` is not a distribution"),
            ("uniform(3,2)", "the minimum is above the maximum"),
            ("exp(rate=0)", "exp needs numbers above 0"),
            ("5+exp(1)", "add up to 2.000, not 1"),
            (&["0.1*1"; 10].join("+"), "at most 8 components"),
        ] {
            let said = Distribution::from_str(text).unwrap_err();
            assert!(said.contains(why), "{text}: {said}");
        }
    }
}
