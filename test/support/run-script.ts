import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'
import { bin } from '../../tools/local-cluster.ts'

/** Runs a Node.js script to its end. A non-zero exit code is returned, not thrown. */
export async function runScript(script: string, args: readonly string[], env: NodeJS.ProcessEnv = {}) {
  const child = spawn(process.execPath, [script, ...args], {
    env: { ...process.env, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  const [out, err] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')])
  return { code: child.exitCode, out, err }
}

/** Runs the command line against a node, and returns its exit code and output. */
export function cordillera(node: { readonly url: string }, ...args: string[]) {
  return runScript(bin, args, { CORDILLERA_ENDPOINT: node.url })
}

/** Runs the command line and returns its standard output. Rejects if the command fails. */
export async function cli(...args: string[]): Promise<string> {
  return (await promisify(execFile)(process.execPath, [bin, ...args])).stdout
}
