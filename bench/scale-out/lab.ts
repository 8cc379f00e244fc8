import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { JobProcess, type JobTable } from '../support/job-process.ts'
import { makeRunDirectory } from '../support/run-directory.ts'

/**
 * A *lab* is a set of new network, mount and process namespaces. All of its hosts and nodes end with
 * its first process.
 */
const NAMESPACES = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']

export interface LabJob {
  directory: string
  logsPath: string
}

/** Runs `script` as the first process of a new lab, which ends when `use` has finished. */
export async function runInLab<Jobs extends JobTable<Jobs>, Result>(
  { script, dataPath }: { script: URL; dataPath: string },
  use: (lab: JobProcess<Jobs>, directory: string) => Promise<Result>,
) {
  if (process.getuid?.() !== 0) throw new Error('The lab needs namespaces. Run this as root.')
  const directory = makeRunDirectory(dataPath)
  const lab = new JobProcess<Jobs>('unshare', [...NAMESPACES, process.execPath, fileURLToPath(script)])
  try {
    return await use(lab, directory)
  } finally {
    await lab.finish()
    rmSync(directory, { recursive: true })
  }
}

/** Wraps a job inside the lab. It prepares the lab first, and keeps the nodes' logs afterwards. */
export function inLab<Job extends LabJob, Step, Result>(
  run: (job: Job, sendStep: (step: Step) => void) => Promise<Result>,
) {
  return async (job: Job, sendStep: (step: Step) => void) => {
    const { directory, logsPath } = job
    execFileSync('ip', ['link', 'set', 'lo', 'up'])
    try {
      return await run(job, sendStep)
    } finally {
      mkdirSync(logsPath, { recursive: true })
      const logs = readdirSync(directory).filter((name) => name.endsWith('.log'))
      for (const name of logs) copyFileSync(join(directory, name), join(logsPath, name))
    }
  }
}

/** Creates a directory that outlasts the run, and is named after its start and its case. */
export function makeLogsDirectory(dataPath: string, caseName: string) {
  const startedAt = new Date().toISOString().slice(0, 19).replaceAll(':', '')
  const path = resolve(dataPath, 'scale-out', `${startedAt}-${caseName}`)
  mkdirSync(path, { recursive: true })
  return path
}
