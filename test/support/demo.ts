import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { bin, consecutivePorts, freePorts } from '../../tools/local-cluster.ts'
import { eventually } from './eventually.ts'
import { afterTest, scratchDirectory } from './scratch.ts'

/** The flags of a demo with room for `nodes` nodes. Use them again to restart it. */
export async function demoFlags(nodes: number): Promise<string[]> {
  const [httpPort, peerPort] = [await consecutivePorts(nodes), await consecutivePorts(nodes)]
  const etcdPort = await consecutivePorts(nodes)
  const [consolePort] = await freePorts(1)
  const ports = [
    '--http-port',
    httpPort,
    '--peer-port',
    peerPort,
    '--etcd-port',
    etcdPort,
    '--console-port',
    consolePort,
  ]
  return ['--data', join(scratchDirectory(), 'demo'), ...ports.map(String)]
}

/** Resolves to the origin of the console as soon as its port opens, before the nodes are ready. */
export async function untilConsoleListens(flags: readonly string[]): Promise<string> {
  const url = `http://127.0.0.1:${flags[flags.indexOf('--console-port') + 1]}`
  await eventually('the port of the console opens', () => fetch(`${url}/demo/state`).catch(() => false), 65_000)
  return url
}

/** Runs `cordillera demo` until it has printed its welcome. */
export async function startDemo(flags: readonly string[], env: Record<string, string> = {}, command = bin) {
  const demo = spawn(process.execPath, [command, 'demo', ...flags], {
    stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
    env: { ...process.env, ...env },
  })
  let printed = ''
  for (const stream of [demo.stdout!, demo.stderr!]) {
    stream.on('data', (chunk: Buffer) => {
      printed += chunk.toString()
    })
  }
  const ended = new Promise<number | null>((resolve) => demo.once('exit', resolve))
  afterTest((hasFailed) => {
    if (hasFailed) console.log(`demo (exit code ${demo.exitCode}):\n${printed}`)
    demo.kill('SIGKILL')
  })
  await eventually('the demo is ready', () => printed.includes('Ctrl-C stops'), 65_000)
  return {
    /** The origin of the console. */
    url: /Console: (http:\/\/[^/]+)/.exec(printed)![1]!,
    printed: () => printed,
    /** Presses Ctrl-C, and resolves to the exit code. */
    interrupt: () => {
      // On Windows, every signal kills.
      if (process.platform === 'win32') demo.disconnect()
      else demo.kill('SIGINT')
      return ended
    },
  }
}
