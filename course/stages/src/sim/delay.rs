//! Distributions of delays, in the notation of `mydatastore simulate`. Numbers are milliseconds.

use std::f64::consts::TAU;
use std::str::FromStr;
use std::time::Duration;

use crate::random::Random;

/// A delay with a heavy tail is cut off here.
const DELAY_MAX_MS: f64 = 60_000.0;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Delay {
    Constant(f64),
    Uniform(f64, f64),
    Exponential {
        mean: f64,
    },
    Pareto {
        minimum: f64,
        shape: f64,
    },
    LogNormal {
        median: f64,
        sigma: f64,
    },
    /// Distributions with their probabilities, which add up to 1.
    Mixture(Vec<(f64, Delay)>),
}

impl Delay {
    pub(crate) fn sample(&self, random: &mut Random) -> Duration {
        let millis = self.sample_ms(random).min(DELAY_MAX_MS);
        Duration::from_micros((millis * 1_000.0).round() as u64)
    }

    fn sample_ms(&self, random: &mut Random) -> f64 {
        let fraction = random.fraction();
        match self {
            Delay::Constant(value) => *value,
            Delay::Uniform(low, high) => low + fraction * (high - low),
            Delay::Exponential { mean } => -mean * fraction.ln(),
            Delay::Pareto { minimum, shape } => minimum / fraction.powf(1.0 / shape),
            Delay::LogNormal { median, sigma } => {
                // The Box-Muller transform.
                let normal = (-2.0 * fraction.ln()).sqrt() * (TAU * random.fraction()).cos();
                median * (sigma * normal).exp()
            }
            Delay::Mixture(parts) => {
                let mut rest = fraction;
                let chosen = parts.iter().position(|(probability, _)| {
                    rest -= probability;
                    rest < 0.0
                });
                let (_, delay) = &parts[chosen.unwrap_or(parts.len() - 1)];
                delay.sample_ms(random)
            }
        }
    }
}

/// The text is no distribution.
#[derive(PartialEq, Debug)]
pub(crate) struct InvalidDelay;

impl FromStr for Delay {
    type Err = InvalidDelay;

    fn from_str(text: &str) -> Result<Delay, InvalidDelay> {
        let delay = if text.contains('*') {
            parse_mixture(text)
        } else {
            parse_simple(text)
        };
        delay.ok_or(InvalidDelay)
    }
}

fn parse_mixture(text: &str) -> Option<Delay> {
    let mut parts = Vec::new();
    for part in text.split('+') {
        let (probability, delay) = part.split_once('*')?;
        parts.push((parse_number(probability)?, parse_simple(delay)?));
    }
    let total: f64 = parts.iter().map(|(probability, _)| probability).sum();
    ((total - 1.0).abs() < 1e-6).then_some(Delay::Mixture(parts))
}

fn parse_simple(text: &str) -> Option<Delay> {
    let Some((name, arguments)) = text.split_once('(') else {
        return parse_number(text).map(Delay::Constant);
    };
    let arguments = arguments.strip_suffix(')')?;
    if let ("exp", Some(rate)) = (name, arguments.strip_prefix("rate=")) {
        let mean = 1.0 / parse_number(rate)?;
        return mean.is_finite().then_some(Delay::Exponential { mean });
    }
    let numbers: Option<Vec<f64>> = arguments.split(',').map(parse_number).collect();
    match (name, &numbers?[..]) {
        ("uniform", &[low, high]) if low <= high => Some(Delay::Uniform(low, high)),
        ("exp", &[mean]) => Some(Delay::Exponential { mean }),
        ("pareto", &[minimum, shape]) if shape > 0.0 => Some(Delay::Pareto { minimum, shape }),
        ("lognormal", &[median, sigma]) => Some(Delay::LogNormal { median, sigma }),
        _ => None,
    }
}

fn parse_number(text: &str) -> Option<f64> {
    let number: f64 = text.trim().parse().ok()?;
    (number.is_finite() && number >= 0.0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_have_the_mean_of_their_distribution() {
        for (text, expected) in [
            ("5", 5.0),
            ("uniform(8,14)", 11.0),
            ("exp(2)", 2.0),
            ("exp(rate=0.25)", 4.0),
            ("pareto(2,3)", 3.0),
            ("lognormal(2,0.5)", 2.0 * 0.125_f64.exp()),
            ("0.75*1+0.25*uniform(4,6)", 2.0),
        ] {
            let delay: Delay = text.parse().unwrap();
            let mut random = Random::new(1);
            let total: f64 = (0..20_000).map(|_| delay.sample_ms(&mut random)).sum();
            let mean = total / 20_000.0;
            assert!((mean / expected - 1.0).abs() < 0.03, "{text}: {mean}");
        }
    }

    #[test]
    fn nonsense_is_refused() {
        for text in [
            "",
            "-1",
            "inf",
            "uniform(2,1)",
            "exp(rate=0)",
            "0.5*1",
            "exp(1",
        ] {
            assert_eq!(text.parse::<Delay>(), Err(InvalidDelay), "{text}");
        }
    }
}
