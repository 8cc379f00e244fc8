import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest'
import { type Answer, FakeNode, json, problem } from '../../testing/fake-node.js'

const nodes = [new FakeNode(), new FakeNode(), new FakeNode()] as const
const [node, stranger, peer] = nodes
beforeAll(() => Promise.all(nodes.map((each) => each.listen())))
afterAll(() => void nodes.map((each) => each.close()))
beforeEach(() => void nodes.map((each) => each.forget()))

const GONE = problem(410, 'COMPACTED')
const line = (version: number, flags = {}) =>
  `${JSON.stringify({ version, ...flags, events: [{ type: 'del', key: 'a' }] })}\n`
const end = (code: string) => `${JSON.stringify({ error: { code, status: 400, detail: code } })}\n`
const stream =
  (text: string): Answer =>
  (res) =>
    res.writeHead(200, { 'content-type': 'application/x-ndjson' }).end(text)
const watchesAt = ({ received }: FakeNode) =>
  received.filter(({ url }) => url.startsWith('/v1/watch')).map(({ url }) => /since=(\d+)/.exec(url)?.[1])

/** Without `clusterId`, the caller may not see the cluster. The last answer repeats. */
function serve(at: FakeNode, answers: Answer[], clusterId?: string): void {
  const list = [stranger, peer].map(({ endpoint }) => ({ httpAddress: new URL(endpoint).host }))
  const admin = clusterId === undefined ? problem(403, 'PERMISSION_DENIED') : json({ clusterId, nodes: list })
  at.answer = (res, req) => {
    if (req.url!.startsWith('/v1/admin')) admin(res, req)
    else (answers.length > 1 ? answers.shift() : answers[0])!(res, req)
  }
}

it('resumes after its last whole line on another node of the same cluster', async () => {
  serve(node, [stream(line(1) + line(2).slice(0, -3)), problem(503, 'UNAVAILABLE')], 'ours')
  serve(stranger, [GONE], 'theirs')
  serve(peer, [stream(line(2) + end('COMPACTED'))], 'ours')
  expect(await node.run(['kv', 'watch'])).toMatchObject({ status: 1, out: '1 del a\n2 del a\n' })
  expect([watchesAt(stranger), watchesAt(peer)]).toEqual([[], ['1']])
})

it('starts over if the existing entries are cut off, and logs in again if its token ends', async () => {
  serve(node, [stream(line(5, { reset: true, more: true }) + end('UNAUTHENTICATED')), problem(401, 'UNAUTHENTICATED')])
  expect((await node.run(['kv', 'watch', '--since', '1', '--initial'])).status).toBe(1)
  expect(watchesAt(node)).toEqual(['1', undefined])
})

it('gives up on a server that is not a node', async () => {
  node.answer = (res) => res.end('<html>\n')
  expect((await node.run(['kv', 'watch'])).err).toContain('is this a Cordillera node?')
})

it('prints no more until its reader has caught up', async () => {
  serve(node, [stream(line(1) + line(2) + end('COMPACTED'))])
  const waiting: (() => void)[] = []
  const running = node.run(['kv', 'watch'], { drained: () => new Promise((resolve) => waiting.push(resolve)) })
  for (let i = 0; i < 2; i++) {
    await vi.waitUntil(() => waiting.length === 1, 30_000)
    waiting.pop()!()
  }
  expect((await running).out).toBe('1 del a\n2 del a\n')
})
