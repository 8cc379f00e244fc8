import { type ChildProcess, type ExecFileOptions, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterTest } from './scratch.ts'

/** Runs a server in `directory` until the test ends. Rejects if the program is not installed. */
export async function startProgram(directory: string, program: string, args: readonly string[]): Promise<ChildProcess> {
  const log = openSync(join(directory, `${program}.log`), 'a')
  const child = spawn(program, args, { cwd: directory, stdio: ['ignore', log, log] })
  closeSync(log)
  await once(child, 'spawn')
  afterTest(() => endProgram(child))
  return child
}

export async function endProgram(child: ChildProcess, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
  if (child.kill(signal)) await once(child, 'exit')
}

/** Runs a script until a command fails, and resolves to its output. */
export async function shell(script: string, options: ExecFileOptions = {}): Promise<string> {
  return (await promisify(execFile)('bash', ['--norc', '-ec', script], { ...options, encoding: 'utf8' })).stdout
}
