import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { FakeNode, json, problem } from '../testing/fake-node.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
beforeEach(() => node.forget())

it.each(['node', 'range', 'operator', 'user', 'role', 'lock', 'backup'])('"%s list" means ls', async (group) => {
  expect((await node.run([group, 'list', '--help'])).out).toContain(`Usage: cordillera ${group} ls`)
})

it.each([
  ['kv set a v', 'PUT', '/v1/kv/a'],
  ['kv delete a', 'DELETE', '/v1/kv/a'],
  ['kv list', 'GET', '/v1/kv'],
])('"%s" sends %s %s', async (line, method, url) => {
  node.answer = json({ entries: [] })
  await node.run(line.split(' '))
  expect(node.received).toMatchObject([{ method, url }])
})

it.each([[[]], [['rebalance']], [['backup']], [['cert']]])('%j prints its help, and fails', async (args: string[]) => {
  const { out: help } = await node.run([...args, '--help'])
  expect(help).toContain('Commands:')
  expect(await node.run(args)).toEqual({ status: 1, out: '', err: help })
})

it.each(['backup create', 'backup restore', 'backup follow', 'import', 'etcd import'])(
  '"%s" says what to type instead of --endpoint',
  async (line) => {
    const args = [...line.split(' '), '/nowhere', '--endpoint', node.endpoint]
    node.answer = json({ nodes: ['down', 'live'].map((state) => ({ state, peerAddress: `${state}:7101` })) })
    expect((await node.run(args)).err).toMatch(/CONFIG_INVALID: .*replace --endpoint with --connect live:7101\n$/)
    node.answer = problem(503, 'UNAVAILABLE')
    expect((await node.run(args)).err).toContain('--connect HOST:PORT')
  },
)

it.each([
  ['rebalance --endpoint a:1', 'Usage: cordillera rebalance'],
  ['--endpoint a:1 status', 'after the command'],
  ['kv import --key id', '--key-field'],
  ['kv export --data dir', 'cordillera start --data'],
  ['kv export out.jsonl', '> FILE'],
])('"%s" fails with a hint', async (line, hint) => {
  expect(await node.run(line.split(' '))).toMatchObject({ status: 1, err: expect.stringContaining(hint) })
})
