import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { LocalCluster } from '../tools/local-cluster.mjs'
import { fill, measure } from './measure.mjs'
import { accessMisses, filesWith } from './profile/access-misses.mjs'
import { DATA_PATH, makeRunDirectory } from './run-record.mjs'

/**
 * Prints the property accesses that still miss V8's inline caches after a warm-up. Each miss costs
 * about a microsecond. See "Inline cache misses" in README.md.
 */
const HELP = `npm run bench -- misses [options]
  --method put|get     the load (put)
  --connections N      (64)
  --seconds N          for which misses count (10), after a warm-up of 15
  --top N              places that are printed (30)
  --data DIR           where the cluster keeps its data, on a real disk (bench/.data)`

const PACKAGES = fileURLToPath(new URL('../packages', import.meta.url))
const WARMUP_SECONDS = 15

const { values: flags } = parseArgs({
  options: {
    method: { type: 'string', default: 'put' },
    connections: { type: 'string', default: '64' },
    seconds: { type: 'string', default: '10' },
    top: { type: 'string', default: '30' },
    data: { type: 'string', default: DATA_PATH },
    help: { type: 'boolean', default: false },
  },
})

async function main() {
  const directory = makeRunDirectory(flags.data)
  const runtimeFlags = ['--log-ic', `--logfile=${join(directory, 'accesses-%p')}`, '--no-logfile-per-isolate']
  const cluster = await LocalCluster.create({ directory, runtimeFlags })
  try {
    await cluster.start()
    const urls = cluster.nodes.map(({ url }) => url)
    const job = { keys: 20_000, kind: 'hex', connections: Number(flags.connections), warmupSeconds: 0, urls }
    await fill(job)
    await measure({ ...job, method: flags.method.toUpperCase(), seconds: WARMUP_SECONDS + Number(flags.seconds) }, [])
    const log = readFileSync(join(directory, `accesses-${cluster.nodes[0].pid}`), 'utf8')
    report(log)
  } finally {
    await cluster.close()
    rmSync(directory, { recursive: true, force: true })
  }
}

function report(log) {
  const lastMicros = Number(log.slice(log.lastIndexOf('\n', log.length - 2) + 1).split(',')[2])
  const sources = new Map(compiledFiles().map((file) => [file, readFileSync(join(PACKAGES, file), 'utf8').split('\n')]))
  const misses = accessMisses(log, lastMicros - Number(flags.seconds) * 1e6)
    .map((miss) => ({ ...miss, files: filesWith(miss, sources) }))
    .filter(({ files }) => files.length > 0)
  console.log(`Missed in ${flags.seconds} s, in our own code\n`)
  for (const { count, property, line, files } of misses.slice(0, Number(flags.top))) {
    console.log(`${String(count).padStart(7)}  ${property}  ${files.map((file) => `${file}:${line}`).join(' or ')}`)
  }
}

function compiledFiles() {
  return readdirSync(PACKAGES, { recursive: true, encoding: 'utf8' }).filter(
    (file) => /^[\w-]+\/dist\/.*\.js$/.test(file) && !file.includes('node_modules'),
  )
}

if (flags.help) console.log(HELP)
else await main()
