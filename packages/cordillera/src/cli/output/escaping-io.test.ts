import { readdirSync, readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { type Answer, FakeNode, json, problem } from '../../testing/fake-node.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())

const HOSTILE = '\x1b]0;title\x07\x9b2J\x7f\u202e\rover\nforged'
const entry = { type: 'put', key: HOSTILE, value: HOSTILE, version: 1 }
const changes: Answer = (res) =>
  void res
    .writeHead(200, { 'content-type': 'application/x-ndjson' })
    .end(`${JSON.stringify({ version: 1, events: [entry] })}\n{"error":{"status":400,"code":"BAD_REQUEST"}}\n`)

it.each<[string, Answer]>([
  ['lock break a', json({ id: HOSTILE, freeAt: 0 })],
  ['lock break a --json', json({ id: HOSTILE, freeAt: 0 })],
  ['lock run a -- true', problem(400, 'BAD_REQUEST', HOSTILE)],
  ['kv del a', problem(400, 'BAD_REQUEST', HOSTILE)],
  ['kv scan --json', json({ entries: [entry] })],
  ['kv watch --json', changes],
])('"%s" lets no answer control the terminal or begin a line', async (command, answer) => {
  node.answer = answer
  const { out, err } = await node.run(command.split(' '))
  expect(out + err).toMatch(/^[ -~\n]+$/)
  expect(out + err).toMatch(/\\u009b2J.*forged/)
})

it('escapes JSON without changing its value', async () => {
  const value = `\\\x9b${HOSTILE}`
  node.answer = (res) => res.end(value)
  const { out } = await node.run(['kv', 'get', 'a', '--json'])
  expect(JSON.parse(out).value).toBe(value)
})

it.each([
  ['caf\xc3\xa9\t\\\n\x1b[2J\xc2\x9b', 'caf\xc3\xa9\t\\\n\\u001b[2J\\u009b'],
  ['\x9b2J\xff', '\\x9b2J\\xff'],
])('kv get escapes a value on a terminal, and gives a pipe its exact bytes (%#)', async (value, shown) => {
  node.answer = (res) => res.end(Buffer.from(value, 'latin1'))
  expect((await node.run(['kv', 'get', 'a'], { isOutTerminal: true })).out).toBe(shown)
  expect((await node.run(['kv', 'get', 'a'], { isTerminal: true })).out).toBe(value)
})

it('no command writes to the standard streams by itself', () => {
  const root = new URL('..', import.meta.url)
  const writers = readdirSync(root, { recursive: true, encoding: 'utf8' })
    .filter((file) => /(?<!\.test)\.ts$/.test(file))
    .filter((file) => /process\.std(out|err)(?!\.on\()|console\.\w+\(/.test(readFileSync(new URL(file, root), 'utf8')))
  expect(writers).toEqual(['main.ts'])
})
