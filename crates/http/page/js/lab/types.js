// What the lab's parts hand to each other. Only types: nothing here runs.

/**
 * One event of a run, as `GET /v1/simulate` tells it: when, what, and the fields of its kind
 * (docs/internals/testing.md).
 * @typedef {{at: number, kind: string, [field: string]: any}} Happening
 */

/** A version of a key, as a replica holds it. Null as value: a tombstone. @typedef {{stamp: number, by: number, epoch: number, value: string | null}} Stored */

/** What somebody does to the cluster, and when. @typedef {{at: number, what: string, args: string[]}} Act */

/**
 * All that a run follows from. `scenario`: parameters of the simulator in place of `nodes`, `n`, `r` and `w`.
 * @typedef {{seed: number, nodes: number, n: number, r: number, w: number, db?: number, scenario?: string, acts: Act[]}} Recipe
 */

/** A request of a client, as far as it has come. @typedef {{id: string, op: string, key: string, value?: string, condition?: string, by: number, need: number, of: number, replicas: number[], at: number, got: number, from: number[], record?: Stored | null, outcome: string | null, ended: number | null, result?: Stored | null, reply?: string, votes: boolean, next?: Tally}} Asked */

/** The count of a quorum in one ring. @typedef {{got: number, need: number, of: number}} Tally */

/** A message under way. @typedef {{id: number, at: number, takes: number, from: number, to: number, what: string, layer: string, key?: string, request?: string, record?: Stored | null, lost?: number, [field: string]: any}} Flight */

/** Which messages are shown besides those of requests: '', 'gossip', 'raft' or 'epochs'. @typedef {string} Layer */

export {}
