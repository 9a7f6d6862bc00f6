//! Findings about search indexes.

use std::collections::BTreeSet;

use super::Draft;
use crate::cluster::Cluster;
use crate::databases::database_names;
use crate::health::Level;

/// Databases with an index whose build keeps failing.
pub(super) fn stalled_builds(cluster: &Cluster) -> Option<Draft> {
    let nodes = cluster.reporting(|report| !report.stalled_builds.is_empty());
    let reports = nodes.iter().filter_map(|node| node.report());
    let numbers = BTreeSet::from_iter(reports.flat_map(|report| report.stalled_builds.clone()));
    let databases = database_names(&Vec::from_iter(numbers));
    let clause = format!("the build of a search index is stalled in {databases}");
    (!nodes.is_empty()).then(|| {
        Draft::new("index_build_stalled", Level::Warning, clause)
            .about(&nodes)
            .why("Queries on that index fail. The build resumes once the cause is gone.")
            .advise("Run FT.INFO for each index of FT._LIST, and read `Index Errors`.")
            .advise("If the node lacks memory, raise `memory_max` or drop the index.")
            .remedy("see FT.INFO for the reason")
    })
}
