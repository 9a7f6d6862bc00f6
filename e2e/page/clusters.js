// Clusters that nobody runs, as documents of `GET /v1/watch`: for tests of what the page says about them, and to look at
// states that a lab does not come to by itself.

/** @typedef {{name: string, zone: string}} Named */
/**
 * @typedef {object} Wanted
 * @property {Named[]} [nodes]
 * @property {number} [partitions]
 * @property {{n: number, r: number, w: number}} [quorums]
 * @property {string[]} [away]                      names of nodes that do not answer
 * @property {(node: any, name: string) => void} [each]  changes what a node tells
 * @property {any[]} [findings]                     what the node has found; by default that all is well
 * @property {(document: any) => void} [all]        changes the whole
 */

/** So many nodes, in turn in these zones. @param {number} many @param {string[]} [zones] @returns {Named[]} */
export const named = (many, zones = ['default']) =>
  Array.from({ length: many }, (_, i) => {
    const zone = zones[i % zones.length]
    return {
      name: zones.length === 1 ? `node-${i + 1}` : `${zone}-${Math.floor(i / zones.length) + 1}`,
      zone,
    }
  })

const id = (/** @type {number} */ i) => (i + 1).toString(16).padStart(16, '0')

/** Replica sets that spread evenly and meet each other often. @param {number} p @param {number} nodes @param {number} n */
const replicas = (p, nodes, n) => {
  /** @type {number[]} */
  const set = []
  for (let k = 0; set.length < n; k++) {
    const i = (p * 7 + k * (1 + ((p >> 3) % (nodes - 1 || 1))) + (p >> 5)) % nodes
    for (let more = 0; more < nodes; more++) {
      const one = (i + more) % nodes
      if (set.includes(one)) continue
      set.push(one)
      break
    }
  }
  return set
}

/** @type {Map<string, {partitions: number[][], held: number[]}>} */
const layouts = new Map()

/** Who holds what, once for each shape. @param {number} many @param {number} nodes @param {number} n */
function layout(many, nodes, n) {
  const shape = [many, nodes, n].join()
  const known = layouts.get(shape)
  if (known) return known
  const partitions = Array.from({ length: many }, (_, p) => replicas(p, nodes, n))
  const held = new Array(nodes).fill(0)
  for (const i of partitions.flat()) held[i]++
  const made = { partitions, held }
  layouts.set(shape, made)
  return made
}

/** A finding as a node writes it. @param {string} level @param {string} title @param {string} why @param {[string, string?][]} todo @param {string[]} nodes */
const finding = (level, title, why, todo = [], nodes = []) => ({
  level,
  title,
  why,
  todo: todo.map(([text, command]) => ({ text, command })),
  nodes,
})

const WELL = finding(
  'well',
  'All is well: 5 nodes are serving.',
  'Every partition has 3 replicas. Any one node may be restarted.',
)

/**
 * Something in the shape of a node's assessment, to be drawn. What real nodes conclude is tested in crates/health.
 * @param {Wanted} wanted @param {{id: string, name: string, alive: boolean}[]} members @param {number[][]} partitions @param {Record<string, any>} told
 */
function health({ away = [], findings = [WELL] }, members, partitions, told) {
  const map = partitions.map((set) => '.dxx'[set.filter((i) => !members[i].alive).length]).join('')
  const may = away.length
    ? { answer: 'no', reason: '96 partitions would have no quorum' }
    : { answer: 'yes', reason: '' }
  return {
    findings,
    nodes: members.map(({ id, name, alive }) => ({
      id,
      label: name,
      state: !alive ? 'down' : told[name].status.ready ? 'serving' : 'not_serving',
      down_since_ms: alive ? undefined : 1797529934000,
      missed_writes: alive ? 0 : 180,
      restart: alive ? may : { answer: 'down', reason: '' },
    })),
    partitions: { unavailable: map.split('x').length - 1, map },
  }
}

/** Some nodes are down. @param {string} level @param {string} title @param {string[]} away */
const down = (level, title, away) => ({
  away,
  findings: [
    finding(level, title, `${away.join(' and ')} cannot be reached.`, [
      [`Start ${away.join(' and ')}.`],
      [
        'If the disk is lost, replace that node with a new, empty one:',
        `mydatastore replace ${away[0]} --with NEW --wait`,
      ],
      ['Until then, stop no other node.'],
    ]),
  ],
})

/** The document so many seconds after the first. Counters grow with it. @param {Wanted} wanted */
export function cluster(wanted = {}, seconds = 0) {
  const { nodes = named(5), partitions: many = 256, quorums = { n: 3, r: 2, w: 2 }, away = [] } = wanted
  const { partitions, held } = layout(many, nodes.length, quorums.n)
  const members = nodes.map(({ name, zone }, i) => ({
    id: id(i),
    name,
    zone,
    weight: 100,
    stage: 'active',
    alive: !away.includes(name),
    boot: 1,
    resp: `10.0.0.${i + 1}:7101`,
    http: `10.0.0.${i + 1}:8101`,
    peer: `10.0.0.${i + 1}:9101`,
  }))
  const voters = members.slice(0, 5).map((m) => m.id)
  const leader = members.slice(0, 5).find((m) => m.alive)?.id
  const leads = members.slice(0, 5).filter((m) => m.alive).length > voters.length / 2
  const told = members
    .filter((m) => m.alive)
    .map((m, i) => {
      const load = 300 + ((i * 37) % 90)
      const node = {
        id: m.id,
        status: {
          single: m.resp.replace('7101', '6379'),
          standing: 'active',
          ready: true,
          reason: 'ready',
          epoch: 812,
          boot: 1,
          version: '0.1.0',
          raft: {
            role: leads && m.id === leader ? 'leader' : 'follower',
            leader: leads ? leader : null,
            term: 4,
            voters,
          },
          numbers: {
            'requests operation=get outcome=unavailable': away.length > 1 ? seconds * 31 : 0,
            clock_ahead_seconds: 0.0002,
            redis_connections: 40 + i,
            memory_used_bytes: 310e6,
            memory_limit_bytes: 2 ** 30,
            disk_free_bytes: 180e9,
            disk_total_bytes: 250e9,
          },
        },
        times: {
          get: { p50_us: 310, p99_us: 2100, p999_us: 9000, per_second: load * 3 + ((seconds * 7 + i) % 60) },
          put: { p50_us: 2900, p99_us: 9800, p999_us: 31000, per_second: load + ((seconds * 5 + i) % 30) },
        },
        hints: Object.fromEntries(away.map((name) => [name, 40 + i * 3])),
        transition: { version: 3, stage: 'stable', blocked_by: [] },
        epochs: {
          epoch: 812,
          closed: 810,
          settled: away.length ? 809 : 810,
          collected: 809,
          partitions: { held: held[i] },
          lag_ms: away.length ? 66e3 + seconds * 1000 : 0,
          blocked_by: members
            .filter((m) => !m.alive)
            .map((m) => ({ id: m.id, name: m.name, alive: false, since_ms: 1797529934000 })),
          epochs: [812, 811, 810, 809, 808, 807].map((epoch, back) => ({
            epoch,
            state: ['present', 'open'][back] ?? 'settled',
            settled: back > (away.length ? 2 : 1) ? held[i] : 0,
            collected: 0,
          })),
        },
      }
      wanted.each?.(node, m.name)
      return [m.name, node]
    })
  const document = {
    t: 1797530000000 + seconds * 1000,
    via: members.find((m) => m.alive)?.name,
    cluster: 'f67a7340798597f9c11a04a4b3c52924',
    config: { partition_count: many, ...quorums },
    members: { members },
    ring: {
      version: 3,
      partition_count: many,
      n: quorums.n,
      partitions,
      members: members.map((m, i) => ({
        id: m.id,
        name: m.name,
        zone: m.zone,
        weight: 100,
        partitions: held[i],
        load_milli: 1000,
      })),
    },
    nodes: Object.fromEntries(told),
    /** @type {Record<string, {reason: string, since_ms?: number}>} */
    away: Object.fromEntries(
      away.map((name) => [name, { reason: 'it cannot be reached', since_ms: 1797529934000 }]),
    ),
    health: health(wanted, members, partitions, Object.fromEntries(told)),
    may: { user: 'default', administer: true, read: true, write: true },
  }
  wanted.all?.(document)
  return document
}

/** A node's trouble, as its status tells it. @param {any} node @param {string} kind @param {string} reason */
function trouble(node, kind, reason) {
  node.status.ready = false
  node.status.reason = `not ready: ${reason}`
  node.status.numbers[`trouble kind=${kind}`] = 1
}

const CLOCK =
  "this node's clock is 7.2 s ahead of the other members' (4 compared): it takes no writes until that is right; check its time server"

/** Three nodes each in us and eu, with `local` as R and W. @param {boolean} isCut whether eu is unreachable @returns {Wanted} */
function twoRegions(isCut) {
  const away = isCut ? ['node-4', 'node-5', 'node-6'] : []
  const region = (/** @type {string} */ name, /** @type {number[]} */ nodes) => {
    const [isUs, isDown] = [name === 'us', isCut && name === 'eu']
    const working = isUs && isCut ? [] : ['default', 'local', ...(isUs ? [] : ['raft'])]
    const all = ['default', 'local', 'majority', 'each', 'paxos', 'backups', 'raft']
    return {
      name,
      nodes: nodes.map(id),
      nodes_down: isDown ? 3 : 0,
      replicas: 3,
      voters: isUs ? 3 : 2,
      has_raft_majority: isUs,
      round_trips_ms: { [isUs ? 'eu' : 'us']: 71 },
      lag: isDown
        ? { hints: 5400, unverified_epochs: 0, unreachable_since_ms: 1797529334000 }
        : { behind_ms: isCut ? 2500 : 0, hints: 0, unverified_epochs: Number(isCut) },
      if_lost: {
        stops: all.filter((one) => !working.includes(one)),
        continues: working,
        loses: 'recent_writes',
      },
    }
  }
  return {
    nodes: named(6),
    quorums: { n: 6, r: 4, w: 4 },
    ...(isCut && down('critical', 'Region eu is unreachable: databases and transactions fail.', away)),
    all: ({ config, members, health }) => {
      Object.assign(config, { regions: { eu: 3, us: 3 }, r: 'local', w: 'local' })
      for (const [i, member] of members.members.entries()) member.region = i < 3 ? 'us' : 'eu'
      health.regions = [region('eu', [3, 4, 5]), region('us', [0, 1, 2])]
    },
  }
}

/** States by name, each worth a look. @type {Record<string, Wanted>} */
export const STATES = {
  well: {},
  'backed-up': {
    all: (document) => {
      document.continuous_backups = [
        {
          location: 's3://shop-backups/live',
          runner: 'node-2',
          is_running: true,
          stored_ms: 1,
          lag_ms: 1200,
        },
      ]
      document.last_backup = {
        name: '20261217T145320Z',
        location: 's3://shop-backups/production',
        at_ms: 1797530000000 - 3 * 3600e3,
        keys: 1204311,
        bytes: 412e6,
      }
    },
  },
  away: {
    nodes: named(5, ['oslo', 'riga', 'wien']),
    ...down('warning', '4 of 5 nodes alive: all requests are served, with reduced redundancy.', ['riga-1']),
  },
  quorum: {
    nodes: named(5, ['oslo', 'riga', 'wien']),
    ...down('critical', '3 of 5 nodes alive: reads and writes of some keys fail.', ['riga-1', 'wien-1']),
  },
  all: {
    nodes: named(3),
    ...down('critical', '1 of 3 nodes alive: reads and writes fail.', ['node-2', 'node-3']),
  },
  regions: twoRegions(false),
  'region-cut': twoRegions(true),
  emptied: {
    nodes: named(3),
    away: ['node-3'],
    findings: [
      finding(
        'warning',
        'node-3 came back with an empty data directory: keys have 2 of 3 replicas.',
        'node-3 (000000) is down. 256 of 256 partitions lack a replica.',
        [
          [
            'Replace the old node-3 with the new one:',
            `mydatastore replace ${id(2)} --with ab00000000000000 --wait`,
          ],
        ],
        [id(2)],
      ),
    ],
    all: ({ members, nodes, health }) => {
      const other = 'ab00000000000000'
      members.members.push({ ...members.members[2], id: other, stage: 'waiting', alive: true })
      nodes['node-3'] = { ...nodes['node-1'], id: other, epochs: null }
      health.nodes[2].label = 'node-3 (000000)'
      health.nodes.push({
        ...health.nodes[0],
        id: other,
        label: 'node-3 (ab0000)',
        restart: { answer: 'yes', reason: '' },
      })
    },
  },
  clock: {
    findings: [
      finding(
        'critical',
        'node-3 is not serving requests.',
        CLOCK,
        [['Fix its time synchronization (NTP).']],
        [id(2)],
      ),
    ],
    each: (node, name) => {
      if (name === 'node-3') trouble(node, 'clock_wrong', CLOCK)
    },
  },
  disk: {
    findings: [
      finding(
        'critical',
        'node-2 is not serving requests.',
        'The disk is full.',
        [['Delete data or enlarge its disk.']],
        [id(1)],
      ),
    ],
    each: (node, name) => {
      if (name === 'node-2')
        trouble(
          node,
          'store_hindered',
          'the disk is full: this node serves reads and refuses writes that do not fit; free some space, and it recovers automatically',
        )
    },
  },
  slow: {
    each: (node) => {
      node.times.put.p50_us = 420e3
      node.times.put.p99_us = 1.9e6
    },
  },
  change: {
    nodes: named(6, ['oslo', 'riga', 'wien']),
    each: (node, name) => {
      node.transition = {
        version: 4,
        stage: 'stream',
        change: 'join wien-2',
        blocked_by: [{ id: id(5), name: 'wien-2', alive: true, waits_for: 'ready', since_ms: 1797529990000 }],
      }
      if (name === 'wien-2')
        node.transition.copying = { partitions: 132, left: 65, unverified: 132, records: 81000, bytes: 9e7 }
    },
    all: (document) => {
      document.members.members[5].stage = 'joining'
      const { ring } = document
      const gone = ring.partitions.map((/** @type {number[]} */ set) => set.includes(5))
      ring.next = { version: 4, stage: 'stream', members: ring.members, partitions: ring.partitions }
      ring.members = ring.members.slice(0, 5)
      ring.partitions = ring.partitions.map((/** @type {number[]} */ set, /** @type {number} */ p) =>
        gone[p] ? [...set.filter((i) => i !== 5), [0, 1, 2, 3, 4].find((i) => !set.includes(i))] : set,
      )
    },
  },
  behind: {
    findings: [
      WELL,
      finding('note', 'node-2 is catching up.', 'Hinted handoff is delivering 31 missed writes.'),
    ],
    all: (document) => {
      document.nodes['node-3'].hints = { 'node-2': 31 }
      document.health.nodes[1].missed_writes = 31
    },
  },
  upgrade: {
    findings: [
      finding('warning', 'The health of 4 nodes is unknown.', 'This node could not query them.', [
        ['Upgrade all nodes.'],
      ]),
    ],
    all: (document) => {
      const reason = 'some node runs an older version: upgrade it'
      for (const name of ['node-2', 'node-3', 'node-4', 'node-5']) {
        delete document.nodes[name]
        document.away[name] = { reason }
      }
      for (const node of document.health.nodes.slice(1)) node.state = 'unknown'
    },
  },
  unborn: {
    findings: [
      finding('warning', 'No cluster yet.', '3 nodes see each other.', [
        ['Run this on one of them:', 'mydatastore init --nodes 3'],
      ]),
    ],
    nodes: named(3),
    each: (node) => {
      node.epochs = null
    },
    all: (document) => {
      delete document.config
      document.ring = {}
      for (const m of document.members.members) m.stage = 'unknown'
    },
  },
  large: {
    nodes: named(100, ['ams', 'ber', 'cph', 'dub', 'fra']),
    partitions: 16384,
    ...down('critical', '98 of 100 nodes alive: reads and writes of some keys fail.', ['ber-7', 'dub-11']),
  },
  names: {
    nodes: [
      { name: '<img src=x onerror=alert(1)>', zone: '"><script>alert(2)</script>' },
      { name: '\u202egnp.exe', zone: 'b' },
      { name: '$(reboot)', zone: 'c' },
    ],
    ...down('warning', '<img src=x onerror=alert(1)> is alone.', ['$(reboot)']),
  },
}

/** The compaction of a healthy node, and of a stalled one. Further nodes are too old to report it. */
const COMPACTIONS = [
  { garbage_bytes: 1.2e9, debt_bytes: 9e7, snapshot_bytes: 0, unconverted_bytes: 0, stalled: false },
  { garbage_bytes: 2.6e9, debt_bytes: 1.4e9, snapshot_bytes: 8e8, unconverted_bytes: 2e9, stalled: true },
]

/** `GET /v1/disk`. @param {Wanted} wanted @returns {object} */
export function disk(wanted) {
  const { members, config } = cluster(wanted)
  /** @type {{name: string, id: string, alive: boolean}[]} */
  const all = members.members
  const records = { keys: 12_480_113, bytes: 9.1e9, tombstones: 310, tombstone_bytes: 2e4 }
  const files = { engine: 7e9, wal: 6e7, hints: 0, epoch_index: 2e6, other: 1e5 }
  const partitions = config?.partition_count ?? 0
  return {
    total: records,
    databases: [{ database: 0, ...records }],
    nodes: all
      .filter((m) => m.alive)
      .map(({ name, id }, index) => ({
        node: name,
        id,
        used_bytes: 7.1e9,
        free_bytes: 180e9,
        files,
        records,
        compaction: COMPACTIONS[index],
      })),
    count: { partitions, partitions_counted: partitions, counted_at_ms: null, counting: [] },
    missing: all.filter((m) => !m.alive).map(({ name, id }) => ({ node: name, id })),
  }
}

/** A location with an outage and a damaged backup, as `GET /v1/backup/list`. @returns {object} */
export function backups() {
  const hour = 3_600_000
  const now = Date.now()
  const cluster = '5f0c19ab77d14c0e9b2a6e3d41c8f902'
  const base = {
    cluster,
    keys: 1_204_311,
    keys_are_estimated: true,
    bytes: 412e6,
    gaps: [],
    is_continuous: true,
  }
  return {
    location: 's3://shop-backups/live',
    backups: [
      { id: '20261226T090000Z-00c0ffee', error: 'backups/<img src=x>: the file is truncated' },
      { ...base, id: '20261226T100000Z-4f2a9c01', taken_at_ms: now - 3 * hour },
      { ...base, id: '20261226T120000Z-9b1d22e7', taken_at_ms: now - hour },
    ],
    spans: [
      { cluster, from_ms: now - 3 * hour, to_ms: now - 2 * hour, bytes: 61e6 },
      { cluster, from_ms: now - hour, to_ms: now, bytes: 58e6 },
    ],
  }
}

/** A day with one outage of ten minutes, as `GET /v1/history`. @param {string | null} node @returns {import('../../crates/http/page/js/history.js').Day} */
export function day(node) {
  const now = Date.now()
  const at = (/** @type {number} */ minute) => now - (now % 60e3) - (1440 - minute) * 60e3
  const points = Array.from({ length: 1440 }, (_, minute) => {
    const load = 1.3 + Math.sin(minute / 230 + 3) + Math.sin(minute / 9) / 20
    return {
      at_ms: at(minute),
      requests: load * (node ? 7e4 : 2e5),
      errors: minute === 999 ? (node ? 17 : 42) : 0,
      p99_us: minute === 999 ? 9000 : 1500 + load * 500,
      clients: Math.round(load * 8) * 10,
      memory_bytes: 9e8 + load * 1e8,
      disk_free_bytes: 8e10 - minute * 4e6,
    }
  })
  const events = [
    {
      at_ms: at(1400),
      kind: 'backup',
      text: 'Backup <img src=x> was stored in /backups',
      seen_by: ['node-1'],
    },
    { at_ms: at(1000), kind: 'down', text: 'node-3 became unreachable', seen_by: ['node-2', 'node-1'] },
  ]
  return {
    at_ms: now,
    points: points.toSpliced(1000, 10),
    events,
    nodes: named(3).map(({ name }) => name),
    missing: [],
  }
}
