//! The failures of a step that reads or writes objects of Kubernetes.

/// Why a step has not done its work.
pub(crate) enum Problem {
    /// Kubernetes has failed. That ends the round.
    Kube(kube::Error),
    /// A person has to change something. The status says what, and the round goes on.
    Reported(String),
}

impl From<kube::Error> for Problem {
    fn from(error: kube::Error) -> Problem {
        Problem::Kube(error)
    }
}

impl From<String> for Problem {
    fn from(why: String) -> Problem {
        Problem::Reported(why)
    }
}

/// Separates the two kinds. The inner error is for the status, and begins with the `field` of the
/// resource that it is about.
pub(crate) fn reported<T>(
    field: &str,
    result: Result<T, Problem>,
) -> Result<Result<T, String>, kube::Error> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Problem::Reported(why)) => Ok(Err(format!("{field}: {why}"))),
        Err(Problem::Kube(error)) => Err(error),
    }
}
