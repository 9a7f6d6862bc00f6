//! The mean over seeds, with its 95 % confidence interval by Student's t-distribution.

use std::fmt;

/// The distribution's 97.5th percentile for 1, 2, 3 and more degrees of freedom.
const T_975: [f64; 10] = [
    12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228,
];

/// A mean over seeds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Estimate {
    /// The mean.
    pub mean: f64,
    /// Half the width of the interval. One sample gives none.
    pub margin: Option<f64>,
}

impl Estimate {
    pub(crate) fn of(samples: &[f64]) -> Option<Estimate> {
        let freedom = samples.len().checked_sub(1)?;
        let standard_error = deviation(samples) / (samples.len() as f64).sqrt();
        Some(Estimate {
            mean: mean(samples),
            margin: (freedom > 0).then(|| t_975(freedom) * standard_error),
        })
    }
}

fn mean(samples: &[f64]) -> f64 {
    samples.iter().sum::<f64>() / samples.len() as f64
}

/// The standard deviation of a sample. Fewer than two values have none.
pub(crate) fn deviation(samples: &[f64]) -> f64 {
    if samples.len() < 2 {
        return 0.0;
    }
    let mean = mean(samples);
    let squares: f64 = samples.iter().map(|sample| (sample - mean).powi(2)).sum();
    (squares / (samples.len() - 1) as f64).sqrt()
}

/// Beyond the table, an expansion around the normal distribution is exact to a thousandth.
fn t_975(freedom: usize) -> f64 {
    let degrees = freedom as f64;
    let expansion = 1.96 + 2.372 / degrees + 2.823 / degrees.powi(2) + 2.556 / degrees.powi(3);
    T_975.get(freedom - 1).copied().unwrap_or(expansion)
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = match self.mean {
            ..10.0 => 2,
            ..1_000.0 => 1,
            _ => 0,
        };
        write!(f, "{:.decimals$}", self.mean)?;
        match self.margin {
            Some(margin) => write!(f, " ± {margin:.decimals$}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_match_the_published_tables() {
        let text = |samples: &[f64]| Estimate::of(samples).map(|estimate| estimate.to_string());
        assert_eq!(text(&[]), None);
        assert_eq!(text(&[3.0]).unwrap(), "3.00");
        assert_eq!(text(&[1.0, 2.0, 3.0]).unwrap(), "2.00 ± 2.48");
        for (freedom, expected) in [(11, 2.201), (30, 2.042), (120, 1.980)] {
            assert!((t_975(freedom) - expected).abs() < 0.001, "{freedom}");
        }
    }
}
