import { execFileSync } from 'node:child_process'
import { appendFileSync, mkdirSync, mkdtempSync, statfsSync } from 'node:fs'
import { cpus } from 'node:os'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const here = fileURLToPath(new URL('.', import.meta.url))

export const DATA_PATH = join(here, '.data')

/** Creates a directory under `dataPath`. Throws if it is on tmpfs. */
export function makeRunDirectory(dataPath) {
  mkdirSync(resolve(dataPath), { recursive: true })
  const directory = mkdtempSync(join(resolve(dataPath), 'run-'))
  refuseMemory(directory)
  return directory
}

/** Syncs cost nothing on tmpfs, which would make the results meaningless. */
function refuseMemory(directory) {
  const TMPFS = 0x01021994
  if (statfsSync(directory).type === TMPFS)
    throw new Error(`${directory} is in memory; name a directory on a disk with --data`)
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

export function keepLine(run) {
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
