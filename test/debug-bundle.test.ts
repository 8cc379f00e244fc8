import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { put, send } from './support/http-client.ts'
import { cordillera } from './support/run-script.ts'
import { newCluster, scratchDirectory } from './support/scratch.ts'

function filesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((name) => /\.\w+$/.test(name))
}

async function bundle(node: NodeProcess, ...flags: string[]): Promise<Record<string, string>> {
  const [file, directory] = [join(scratchDirectory(), 'bundle.tar.gz'), scratchDirectory()]
  expect(await cordillera(node, 'debug', 'bundle', file, ...flags)).toMatchObject({ code: 0, err: '' })
  execFileSync('tar', ['-xzf', file, '-C', directory, '--strip-components=1'])
  return Object.fromEntries(filesIn(directory).map((name) => [name, readFileSync(join(directory, name), 'utf8')]))
}

test('debug bundle works from before the bootstrap until the quorum is lost', async () => {
  const cluster = await newCluster({ initialRanges: 1 })
  const [first, second, third] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  first.start()
  await eventually('the HTTP port', () => first.log().includes('http-listening'))
  expect((await bundle(first))['nodes/local/events.jsonl']).toContain('http-listening')
  second.start()
  third.start()
  await cluster.waitUntilReady()
  const [secondId, thirdId] = [await second.nodeId(), await third.nodeId()]

  await checkRedaction(first)

  await third.kill()
  const degraded = await bundle(first)
  expect(Object.keys(degraded)).toContain('explain/2.json')
  expect(JSON.stringify(degraded)).not.toContain('planted')

  process.kill(second.pid!, 'SIGSTOP')
  const [outage, frozen] = await Promise.all([
    bundle(first, '--timeout', '3s'),
    cordillera(second, 'debug', 'bundle', '--timeout', '1s'),
  ])
  for (const id of [secondId, thirdId]) expect(outage['missing.txt']).toContain(`nodes/${id}: `)
  expect(outage['nodes/1/events.jsonl']).toContain('node-started')
  expect(JSON.stringify(outage)).not.toContain('planted')
  expect(frozen).toMatchObject({ code: 1, err: expect.stringContaining('no answer within') })
})

async function checkRedaction(node: NodeProcess): Promise<void> {
  const binary = Buffer.from('planted\xff', 'latin1').toString('base64url')
  await put(node.url, 'planted-key', 'planted-value')
  for (const [query, key] of [
    ['&encoding=base64url', binary],
    ['', 'planted-key'],
  ]) {
    const request = { method: 'POST', body: JSON.stringify({ key }) }
    expect((await send(node.url, `/v1/admin/ranges/2/split?wait=true${query}`, request)).status).toBe(200)
  }
  const hashed = await bundle(node, '--profile', '100ms')
  expect(hashed['missing.txt']).toBe('')
  expect(JSON.stringify(hashed)).not.toMatch(new RegExp(`planted|${binary.slice(0, 8)}`))
  for (const id of [1, 2, 3]) {
    expect(hashed[`nodes/${id}/events.jsonl`]).toContain('range-split')
    expect(hashed[`nodes/${id}/metrics.csv`]).toMatch(/cordillera_leaders.*\n\d/)
    expect(JSON.parse(hashed[`nodes/${id}/cpu.cpuprofile`]!).nodes).not.toEqual([])
  }
  const plain = await bundle(node, '--with-keys')
  expect(plain['ranges.json']).toContain(binary)
  expect([1, 2, 3].map((id) => plain[`nodes/${id}/events.jsonl`]).join()).toContain('planted-key')
  expect(JSON.stringify(plain)).not.toContain('planted-value')
}
