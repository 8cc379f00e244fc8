import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { bin, freePorts } from '../tools/local-cluster.mjs'
import { eventually } from './support/eventually.js'
import { send } from './support/http-client.js'
import { afterTest, scratchDirectory } from './support/scratch.js'

test('the commands that the demo prints work, and Ctrl-C stops all nodes', async () => {
  const [httpPort, peerPort] = [await consecutivePorts(3), await consecutivePorts(3)]
  const data = join(scratchDirectory(), 'demo')
  const demo = spawn(
    process.execPath,
    [bin, 'demo', '--data', data, '--http-port', `${httpPort}`, '--peer-port', `${peerPort}`],
    { stdio: ['ignore', 'pipe', 'pipe'] },
  )
  afterTest(() => {
    demo.kill('SIGKILL')
  })
  let printed = ''
  for (const stream of [demo.stdout, demo.stderr]) {
    stream.on('data', (chunk: Buffer) => {
      printed += chunk.toString()
    })
  }
  const ended = new Promise<number | null>((resolve) => demo.once('exit', resolve))
  afterTest((hasFailed) => {
    if (hasFailed) console.log(`demo (exit code ${demo.exitCode}):\n${printed}`)
  })
  const commands = await eventually('the demo prints curl commands', () => curlLines(printed), 65_000)

  for (const { method, url, body } of commands) {
    const { origin } = new URL(url)
    const answer = await send(origin, url.slice(origin.length), { method, ...(body && { body }) })
    expect([url, answer.status < 300]).toEqual([url, true])
  }
  const urls = [...new Set(commands.map(({ url }) => new URL(url).origin))]
  expect(urls.length).toBe(3)

  demo.kill('SIGINT')
  expect(await ended).toBe(0)
  for (const url of urls) await expect(send(url, '/livez')).rejects.toThrow()
})

/** Parses the printed curl commands. Returns undefined until the last one has appeared. */
function curlLines(printed: string) {
  const lines = [...printed.matchAll(/^\s*curl (.*)$/gm)].map(([, line]) => line!)
  if (!lines.some((line) => line.includes('/v1/admin/'))) return undefined
  return lines.map((line) => ({
    method: /-X (\w+)/.exec(line)?.[1] ?? 'GET',
    url: /http:\/\/[^\s']+/.exec(line)![0],
    body: /--data-binary '([^']*)'/.exec(line)?.[1],
  }))
}

/** Returns the first of `count` consecutive free ports. */
async function consecutivePorts(count: number): Promise<number> {
  return eventually('free ports in a row', async () => {
    const ports = await freePorts(count)
    return ports[count - 1] === ports[0]! + count - 1 && ports[0]
  })
}
