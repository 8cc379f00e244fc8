import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { FakeNode, problem } from '../../testing/fake-node.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
beforeEach(() => node.forget())

it.each([
  ['alive', '/livez'],
  ['ready', '/readyz?ranges=all'],
  ['stoppable', '/v1/admin/stop-permit'],
])('wait %s polls %s until it passes', async (state, path) => {
  node.answer = (res, req) => (node.received.length < 2 ? problem(503, 'UNAVAILABLE')(res, req) : res.end('ok\n'))
  expect(await node.run(['wait', state])).toEqual({ status: 0, out: `${state}\n`, err: '' })
  expect(node.received.map(({ url }) => url)).toEqual([path, path])
})

it('wait fails with the last reason, even if the node then hangs', async () => {
  node.answer = (res, req) => node.received.length < 2 && problem(503, 'UNAVAILABLE', 'node 2 is down')(res, req)
  const { status, err } = await node.run(['wait', 'stoppable', '--timeout', '500ms'])
  expect([status, err]).toEqual([1, 'cordillera: gave up after 500ms: the node is not stoppable: node 2 is down\n'])
})

it.each([
  ['alive', 'the node is not alive'],
  ['ready', 'the node is not ready'],
  ['balanced', 'cannot tell whether the cluster is balanced'],
])('wait %s gives its reason, and no advice to ask another node', async (state, failure) => {
  node.answer = problem(503, 'UNAVAILABLE')
  const err = `cordillera: ${failure}: the detail\n`
  expect(await node.run(['wait', state, '--timeout', '0'])).toEqual({ status: 1, out: '', err })
})

it('wait stoppable gives up at once without the right to take the permit', async () => {
  node.answer = problem(403, 'PERMISSION_DENIED')
  expect((await node.run(['wait', 'stoppable'])).err).toContain('PERMISSION_DENIED')
  expect(node.received).toMatchObject([{ method: 'POST' }])
})

it('wait rejects an unknown state or a malformed timeout', async () => {
  expect((await node.run(['wait', 'happy'])).err).toMatch(/CONFIG_INVALID.*alive, ready, stoppable/)
  expect((await node.run(['wait', 'ready', '--timeout', 'soon'])).err).toMatch(/CONFIG_INVALID.*--timeout/)
  expect(node.received).toEqual([])
})
