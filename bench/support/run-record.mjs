import { execFileSync } from 'node:child_process'
import { appendFileSync, mkdirSync, mkdtempSync, rmSync, statfsSync } from 'node:fs'
import { cpus } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const here = fileURLToPath(new URL('..', import.meta.url))

export const DATA_PATH = join(here, '.data')

/** Creates a directory under `dataPath` that is removed on exit. Throws if it is on tmpfs. */
export function makeRunDirectory(dataPath) {
  mkdirSync(resolve(dataPath), { recursive: true })
  const directory = mkdtempSync(join(resolve(dataPath), 'run-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }))
  rejectTmpfs(directory)
  return directory
}

/** Syncs cost nothing on tmpfs, which would make the results meaningless. */
function rejectTmpfs(directory) {
  const TMPFS = 0x01021994
  if (statfsSync(directory).type === TMPFS)
    throw new Error(`${directory} is on tmpfs. Use --data to choose a directory on a real disk.`)
}

/** Returns the fields that all records in `results.jsonl` have in common. */
export function describeRun() {
  return {
    at: new Date().toISOString(),
    commit: commit(),
    node: process.version,
    cores: cpus().length,
    cpu: cpus()[0]?.model ?? 'unknown',
  }
}

export function recordRun(run) {
  appendFileSync(join(here, 'results.jsonl'), `${JSON.stringify(run)}\n`)
}

function commit() {
  try {
    const git = (...args) =>
      execFileSync('git', args, { cwd: here, stdio: ['ignore', 'pipe', 'ignore'] })
        .toString()
        .trim()
    const changed = git('status', '--porcelain', '--', '..', ':(exclude)results.jsonl') !== ''
    return git('rev-parse', '--short', 'HEAD') + (changed ? '+changes' : '')
  } catch {
    return 'unknown'
  }
}
