/** `npm run bench -- [NAME] [options]` runs one benchmark. `--list` shows them all. */
const BENCHMARKS = {
  balance: 'an uneven load, and what placement makes of it',
  builds: 'this build beside an older one',
  ceiling: 'PUTs beside a program that does only what cannot be left out',
  embedded: 'open() beside classic-level',
  etcd: 'three nodes beside three of etcd',
  failover: 'how long writes wait when a node is killed or stops',
  groups: 'what 10,000 idle Raft groups cost',
  laggard: 'a node that was down for 200,000 writes returns',
  memory: 'ten million puts, and the memory of the nodes',
  misses: 'accesses to properties that V8 cannot cache',
  native: 'puts, gets and batches through connect()',
  overload: 'twice as many writes as can be done',
  profile: 'where the processor time of a loaded node goes',
  ranges: '1, 16 and 256 ranges, and keys that begin in one',
  ycsb: 'the core workloads of YCSB, over HTTP and through connect()',
}

const [name] = process.argv.slice(2)
if (name === '--list') {
  console.log('(no name)  PUT and GET over HTTP beside a bare server')
  for (const [each, what] of Object.entries(BENCHMARKS)) console.log(`${each.padEnd(9)}  ${what}`)
} else if (name === undefined || name.startsWith('-')) {
  await import('./against-bare.mjs')
} else if (Object.hasOwn(BENCHMARKS, name)) {
  process.argv.splice(2, 1)
  await import(`./${name}.mjs`)
} else {
  console.error(
    `there is no benchmark "${name}"; there is ${Object.keys(BENCHMARKS).join(', ')}, or none for the default`,
  )
  process.exitCode = 1
}
