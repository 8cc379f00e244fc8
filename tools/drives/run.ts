import { type SpawnOptions, spawn, spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { once } from 'node:events'
import { closeSync, existsSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { bin } from '../local-cluster.ts'

/** Cuts the power under real file systems, and makes their drives fail. See `test/CATALOGUE.md`. */

/** Each scenario is the file of its name. The number is its default for `--count`. */
const SCENARIOS: Record<string, number> = {
  controls: 3,
  embedded: 64,
  'embedded-no-sync': 64,
  cluster: 100,
  'bad-sector': 4,
  'write-errors': 100,
}
const USAGE = `Usage, as root after a build: node tools/drives/run.ts [SCENARIO…] [options]
  SCENARIO     ${Object.keys(SCENARIOS).join(', ')} (default: all)
  --count N    the number of power cuts or drive errors in each scenario
  --seed N     fixes the random choices, but not the timing`

/** The programs that the scenarios need, and their Debian packages. */
const PROGRAMS = {
  unshare: 'util-linux',
  mount: 'mount',
  ip: 'iproute2',
  'mkfs.ext4': 'e2fsprogs',
  'mkfs.xfs': 'xfsprogs',
  'mkfs.btrfs': 'btrfs-progs',
}
const DEVICES = ['/dev/fuse', '/dev/loop-control']
/** When a scenario ends, the kernel removes its processes, mounts, loop devices and ports. */
const NAMESPACES = ['--mount', '--net', '--pid', '--fork', '--kill-child', '--mount-proc']

const pathOf = (name: string) => fileURLToPath(new URL(name, import.meta.url))

function refuse(message: string): never {
  console.error(message)
  process.exit(2)
}

function parseCommandLine() {
  try {
    return parseArgs({ allowPositionals: true, options: { count: { type: 'string' }, seed: { type: 'string' } } })
  } catch {
    return refuse(USAGE)
  }
}

function checkMachine() {
  if (process.platform !== 'linux' || process.getuid!() !== 0) refuse('Run this as root on Linux. It mounts drives.')
  for (const device of DEVICES) {
    if (!existsSync(device)) refuse(`${device} is missing. Load the kernel modules "fuse" and "loop".`)
  }
  for (const [program, source] of Object.entries(PROGRAMS)) {
    if (spawnSync(program, ['-V']).error) refuse(`${program} is missing. Install the package ${source}.`)
  }
  if (!existsSync(bin)) refuse('Run "npm run build" first.')
}

const interrupt = new AbortController()

/** Resolves to true if the scenario passes. */
async function runScenario(name: string, count: number, seed: number) {
  const scratch = mkdtempSync(join(tmpdir(), 'cordillera-drives-'))
  const device = openSync('/dev/fuse', 'r+')
  const options: SpawnOptions = { stdio: ['ignore', 'inherit', 'inherit', device] }
  // The server stays outside the namespaces, because the kernel needs it to unmount their drives.
  // Its own session keeps Ctrl-C from ending it before that.
  const server = spawn(process.execPath, [pathOf('fuse-server.ts')], { ...options, detached: true })
  const command = [process.execPath, pathOf('scenario.ts'), JSON.stringify({ name, count, seed, scratch })]
  const scenario = spawn('unshare', [...NAMESPACES, ...command], options)
  closeSync(device)
  const kill = () => scenario.kill('SIGKILL')
  interrupt.signal.addEventListener('abort', kill)
  server.on('exit', (code) => code !== 0 && kill())
  const [code] = await once(scenario, 'exit')
  server.kill('SIGKILL')
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
  return code === 0
}

const { values: flags, positionals } = parseCommandLine()
const names = positionals.length > 0 ? positionals : Object.keys(SCENARIOS)
const isNumber = (text: string | undefined) => text === undefined || /^[1-9]\d*$/.test(text)
if (!names.every((name) => Object.hasOwn(SCENARIOS, name)) || !Object.values(flags).every(isNumber)) refuse(USAGE)
checkMachine()
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => interrupt.abort())

const seed = Number(flags.seed ?? randomInt(1, 1e6))
const failed = []
for (const name of names) {
  const count = Number(flags.count ?? SCENARIOS[name])
  const startMs = performance.now()
  console.log(`${name} --count ${count} --seed ${seed}`)
  const hasPassed = await runScenario(name, count, seed)
  console.log(
    `${name} ${hasPassed ? 'passed' : 'FAILED'} after ${Math.round((performance.now() - startMs) / 1_000)} s\n`,
  )
  if (!hasPassed) failed.push(name)
  if (interrupt.signal.aborted) break
}
console.log(failed.length === 0 ? 'Passed.' : `FAILED: ${failed.join(', ')}`)
process.exitCode = failed.length === 0 ? 0 : 1
