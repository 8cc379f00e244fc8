import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { LocalCluster, unbundledBin } from '../tools/local-cluster.mjs'
import { accessMisses, filesWith } from './profile/access-misses.mjs'
import { readFlags } from './support/flags.mjs'
import { fill, measure } from './support/measure.mjs'
import { makeRunDirectory } from './support/run-record.mjs'

/**
 * Prints the property accesses that still miss V8's inline caches after a warm-up. Each miss costs
 * about a microsecond. See "Inline cache misses" in README.md.
 */
const flags = readFlags('misses', {
  method: { help: 'put or get', default: 'put' },
  connections: { help: 'number of connections', default: 64 },
  seconds: { help: 'time to count misses', default: 10 },
  top: { help: 'number of sites to print', default: 30 },
})

const PACKAGES = fileURLToPath(new URL('../packages', import.meta.url))
const WARMUP_SECONDS = 15

async function main() {
  const directory = makeRunDirectory(flags.data)
  const runtimeFlags = ['--log-ic', `--logfile=${join(directory, 'accesses-%p')}`, '--no-logfile-per-isolate']
  const cluster = await LocalCluster.create({ directory, bin: unbundledBin, runtimeFlags })
  try {
    await cluster.start()
    const urls = cluster.nodes.map(({ url }) => url)
    const job = { keys: 20_000, kind: 'hex', connections: flags.connections, warmupSeconds: 0, urls }
    await fill(job)
    await measure({ ...job, method: flags.method.toUpperCase(), seconds: WARMUP_SECONDS + flags.seconds }, [])
    const log = readFileSync(join(directory, `accesses-${cluster.nodes[0].pid}`), 'utf8')
    report(log)
  } finally {
    await cluster.close()
  }
}

function report(log) {
  const lastMicros = Number(log.slice(log.lastIndexOf('\n', log.length - 2) + 1).split(',')[2])
  const sources = new Map(compiledFiles().map((file) => [file, readFileSync(join(PACKAGES, file), 'utf8').split('\n')]))
  const misses = accessMisses(log, lastMicros - flags.seconds * 1e6)
    .map((miss) => ({ ...miss, files: filesWith(miss, sources) }))
    .filter(({ files }) => files.length > 0)
  console.log(`Inline cache misses in our code during ${flags.seconds} s\n`)
  for (const { count, property, line, files } of misses.slice(0, flags.top)) {
    console.log(`${String(count).padStart(7)}  ${property}  ${files.map((file) => `${file}:${line}`).join(' or ')}`)
  }
}

function compiledFiles() {
  return readdirSync(PACKAGES, { recursive: true, encoding: 'utf8' }).filter(
    (file) => /^[\w-]+\/dist\/.*\.js$/.test(file) && !file.includes('node_modules'),
  )
}

await main()
