import { cpus } from 'node:os'
import { commit } from './support/commit.ts'

/** `npm run bench -- [NAME] [options]` runs one benchmark. `--list` shows them all. */
const BENCHMARKS = {
  etcd: 'puts and gets on three nodes, beside etcd if it is installed (the default)',
  ycsb: 'YCSB, bank transfers and metering, beside PostgreSQL if it is installed',
  embedded: 'open() against classic-level',
  peers: 'open() against lmdb and SQLite if they are installed, and other checkouts',
  programs: 'programs from npm on open() and on classic-level',
  features: 'the CPU time of every feature, through every interface',
  failover: 'how long writes wait when a node is killed or stops',
  overload: 'more writes than the cluster can handle',
  'scale-out': 'a cluster grows under load, with a slow link for each node',
  ranges: 'the same work on 6, 2,000 and 10,000 ranges',
  builds: 'this build against other checkouts',
  results: 'every command whose figures the documents cite',
}

const args = process.argv.slice(2)
const name = args[0] === undefined || args[0].startsWith('-') ? 'etcd' : process.argv.splice(2, 1)[0]!
if (args[0] === '--list' || args[0] === '--help') {
  console.log('npm run bench -- NAME [options | --help]')
  for (const [each, what] of Object.entries(BENCHMARKS)) console.log(`  ${each.padEnd(11)}${what}`)
} else if (Object.hasOwn(BENCHMARKS, name)) {
  // Exit handlers end the nodes and delete their data.
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))
  console.log(`Commit ${commit()}, Node.js ${process.version}, ${cpus().length} cores (${cpus()[0]?.model})\n`)
  await import(`./${name}.ts`)
} else {
  console.error(`Unknown benchmark "${name}". Use --list to see all benchmarks.`)
  process.exitCode = 1
}
