/** `npm run bench -- [NAME] [options]` runs one benchmark. `--list` shows them all. */
const BENCHMARKS = {
  backup: 'backup and restore against a plain scan and load',
  builds: 'this build against other checkouts',
  consoles: 'the CPU that ten open consoles cost a node',
  coordination: 'counters, locks and sessions against etcd',
  embedded: 'open() against classic-level',
  etcd: 'three nodes against three etcd nodes, over JSON and gRPC',
  failover: 'how long writes wait when a node is killed or stops',
  groups: 'the cost of 10,000 idle Raft groups',
  grow: 'speed, memory and disk as the data grows to 20 million entries',
  laggard: 'a node catches up after missing 200,000 writes',
  latency: 'round trips per operation on a slow network, against etcd',
  overload: 'more writes than the cluster can handle',
  processes: 'puts with --processes against one process',
  profile: 'CPU profile of the nodes under load',
  scale: 'throughput with 3, 6 and 9 throttled nodes, against etcd',
  'scale-model': 'the same in the simulator, for up to 50 nodes',
  simulate: 'virtual seconds per real second in cordillera/simulate',
  watch: 'the delay of watches against etcd, and their cost for writes',
  ycsb: 'the core workloads of YCSB, against etcd',
}

const [name] = process.argv.slice(2)
if (name === '--list') {
  console.log('(no name)     PUT and GET over HTTP against a bare server')
  for (const [each, what] of Object.entries(BENCHMARKS)) console.log(`${each.padEnd(12)}  ${what}`)
} else if (name === undefined || name.startsWith('-')) {
  await import('./against-bare.mjs')
} else if (Object.hasOwn(BENCHMARKS, name)) {
  process.argv.splice(2, 1)
  await import(`./${name}.mjs`)
} else {
  console.error(`Unknown benchmark "${name}". Use --list to see all benchmarks.`)
  process.exitCode = 1
}
