import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { type Answer, FakeNode, json, problem } from '../../testing/fake-node.js'
import { ImportBatchQueue } from './import-batch-queue.js'
import { RepeatCounter } from './repeat-counter.js'

vi.mock('@cordillera/runtime', async (original) => ({ ...(await original<object>()), delay: async () => {} }))

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
afterEach(() => void vi.useRealTimers())

const isData = (url = '') => /^\/v1\/(batch|kv)/.test(url)
const requests = () => node.received.filter(({ url }) => isData(url))
const sentOps = () => requests().flatMap(({ body }) => JSON.parse(body).ops)
const lineOf = (key: string) => `{"key":"${key}","value":"v"}\n`
const page = (key: string, cursor?: string) => json({ entries: [{ key, value: 'v', version: 7 }], cursor })

/** Answers batches and scans in this order, and then repeats the last answer. */
function answerWith(...answers: Answer[]): void {
  node.forget()
  node.answer = (res, req) =>
    (isData(req.url) ? (answers[requests().length - 1] ?? answers.at(-1)!) : json({}))(res, req)
}

it('stores documents as they are written, without a byte order mark or line endings', async () => {
  answerWith(json({}))
  const values = ['{"a":"\\"1\\\\", "id":12345678901234567891}', '{"id":7,"n":1.10}', '{"id":"x"}']
  const stdin = `\xef\xbb\xbf${values.join('\r\n\r\n')}`
  expect((await node.run(['kv', 'import', '--key-field', 'id'], { stdin })).out).toBe('Imported 3 lines.\n')
  expect(sentOps()).toEqual(['12345678901234567891', '7', 'x'].map((key, i) => ({ op: 'put', key, value: values[i] })))
})

it.each([
  ['BAD_REQUEST', 'complete JSON', '{"key":'],
  ['BAD_REQUEST', 'one JSON object', '[1]'],
  ['BAD_REQUEST', '--key-field', '{"key":"k","value":{}}'],
  ['BAD_REQUEST', 'tuple inside a string', '{"key":["a",1],"value":"v","keyEncoding":"tuple"}'],
  ['BAD_REQUEST', '"ttl"', '{"key":"k","value":"","ttl":1}'],
  ['BAD_REQUEST', 'expiresAt', '{"key":"k","value":"","expiresAt":0}'],
  ['BAD_REQUEST', 'looks like seconds', '{"key":"k","value":"","expiresAt":1893456000}'],
  ['BAD_REQUEST', 'encoding', '{"key":"6b","value":"","encoding":"hex"}'],
  ['BAD_ENCODING', 'base64url', '{"key":"a!","value":"","encoding":"base64url"}'],
  ['BAD_ENCODING', 'in standard base64', '{"key":"k","value":"c28/Pz8+","valueEncoding":"base64url"}'],
  ['BAD_REQUEST', 'their encodings', '{"key":"aw==","value":null,"encoding":"base64url"}'],
  ['BAD_REQUEST', 'keyEncoding', '{"key":"6b","value":"","keyEncoding":"hex"}'],
  ['BAD_REQUEST', 'valueEncoding', '{"key":"k","value":"[1]","valueEncoding":"tuple"}'],
  ['BAD_REQUEST', 'leave out', '{"key":"aw","value":"","encoding":"base64url","keyEncoding":"base64url"}'],
  ['BAD_ENCODING', 'value is not valid', '{"key":"k","value":"a!","valueEncoding":"base64url"}'],
  ['BAD_ENCODING', 'JSON array', '{"key":"k","value":"","keyEncoding":"tuple"}'],
  ['BAD_ENCODING', 'not UTF-8', lineOf('\xff')],
  ['BAD_ENCODING', 'surrogate', lineOf('\\ud800')],
  ['KEY_TOO_LARGE', '4097', lineOf('k'.repeat(4_097))],
])('writes exactly the lines before a bad one: %s, %s', async (code, word, bad) => {
  answerWith(json({}))
  const { status, err } = await node.run(['kv', 'import'], { stdin: `${lineOf('a')}\n${bad}\n${lineOf('b')}` })
  expect(status).toBe(1)
  expect(err).toMatch(new RegExp(`${code}: line 3: .*${word}.*exactly the lines before line 3 are written`))
  expect(sentOps()).toMatchObject([{ key: 'a' }])
})

it.each([
  { key: 'Af8A', value: 'dg', encoding: 'base64url' },
  { key: 'Af8A', value: 'v', keyEncoding: 'base64url', valueEncoding: null },
  { key: '[{"hex":"ff"}]', value: 'dg', keyEncoding: 'tuple', valueEncoding: 'base64url' },
])('imports the binary key of %j', async (line) => {
  answerWith(json({}))
  await node.run(['kv', 'import'], { stdin: JSON.stringify(line) })
  expect(sentOps()).toEqual([{ op: 'put', key: 'Af8A', value: 'dg', encoding: 'base64url' }])
})

it('imports an array, counts its objects, and takes an empty one from a pipe', async () => {
  answerWith(json({}))
  const { out, err } = await node.run(['kv', 'import'], { stdin: `[${['a', 'b', 'a'].map(lineOf)}]` })
  expect(out + err).toMatch(/^Imported 3 objects.\nAt least 1 object .* object 3/)
  expect(sentOps()).toMatchObject([{ key: 'a' }, { key: 'b' }, { key: 'a' }])
  expect((await node.run(['kv', 'import'], { stdin: '[]' })).out).toBe('Imported 0 objects.\n')
})

it.each([
  [`line 5 is not valid JSON near '"id":2}]'`, '{"a":1\n"id":2}]'],
  ["line 4 is not valid JSON near ':NaN}]'", '{"id":NaN}]'],
  ["line 4 is not valid JSON near ']'", ']'],
  ['each item must be a JSON object', '[{"id":2}]]'],
  ['each item must be a JSON object', '2]'],
  ['the input ends before its JSON is complete', '{"id":\n"2'],
  ['the input ends before its JSON is complete', ''],
  ['the document has no field "id"', '{\n"a":1},\n{"id":3}]'],
  ['the text is not UTF-8', '{"id":"M\xfcller"}]'],
])('writes exactly the objects before a bad one: %s', async (fault, rest) => {
  answerWith(json({}))
  const { err } = await node.run(['kv', 'import', '--key-field', 'id'], { stdin: `\n[\n{"id":1},\n${rest}` })
  expect(err).toContain(`object 2 (line 4): ${fault}`)
  expect(err).toContain('exactly the objects before object 2 are written')
  expect(sentOps()).toMatchObject([{ key: '1' }])
})

it.each([
  ['id,name\r\n1,Ada\r\n', /looks like CSV.* mlr -S --icsv --ojsonl cat/],
  ['Users\n"id";"price"\n1;2,5\n', /looks like CSV.* --ifs semicolon/],
  ['id\tname\n1\tM\xfcller\n', /looks like CSV.* save it as UTF-8.* --ifs tab/],
  ['// users\n{"id":1,"a":2}', /begins with '\/\/ users'/],
  ['\x1f\x8b\x08\x00', /decompress/],
])('says what is wrong with %j', async (stdin, fault) => {
  expect((await node.run(['kv', 'import'], { stdin })).err).toMatch(fault)
})

const ETCD_ENTRY = '{"key":"YXBw","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}'

it.each([`{"header":{"revision":2},"kvs":[${ETCD_ENTRY}]}`, `[${ETCD_ENTRY}]`, ETCD_ENTRY])(
  "does not store the base64 of etcd's JSON as keys: %#",
  async (stdin) => {
    answerWith(json({}))
    for (const flags of [[], ['--key-field', 'key']])
      expect((await node.run(['kv', 'import', ...flags], { stdin })).err).toMatch(/base64.*cordillera etcd import/)
    expect(sentOps()).toEqual([])
  },
)

it('suggests quotes if the shell has split a value', async () => {
  const { err } = await node.run(['kv', 'import', '--key-field', 'user', 'id', 'users.jsonl'])
  expect(err).toMatch(/too many arguments.*put it in quotes/)
})

it('repeats a batch with one idempotency key, and uses another in the next import', async () => {
  const badGateway: Answer = (res) => res.writeHead(502).end()
  answerWith(problem(429, 'OVERLOADED'), (res) => res.destroy(), badGateway, json({}))
  for (let i = 0; i < 2; i++) expect((await node.run(['kv', 'import'], { stdin: lineOf('a') })).status).toBe(0)
  const keys = node.receivedHeaders.flatMap((headers) => headers['idempotency-key'] ?? [])
  expect(keys.map((key) => key === keys[0])).toEqual([true, true, true, true, false])
})

it('names the first line that the grants do not cover', async () => {
  answerWith((res, req) =>
    (requests().at(-1)!.body.includes('secret') ? problem(403, 'PERMISSION_DENIED') : json({}))(res, req),
  )
  const { err } = await node.run(['kv', 'import'], { stdin: ['a', 'b', 'c', 'secret', 'secret2'].map(lineOf).join('') })
  expect(err).toMatch(/PERMISSION_DENIED: line 4: .*exactly the lines before line 4 are written/)
})

it('holds a batch back only while an earlier one with the same key is in flight', async () => {
  const ends: (() => void)[] = []
  const queue = new ImportBatchQueue(() => new Promise<void>((resolve) => ends.push(resolve)))
  const send = (key: string, number: number) => {
    queue.add({ key, number, json: '' })
    return queue.flush()
  }
  await send('a', 1)
  await send('b', 2)
  const third = send('a', 3)
  await new Promise((resolve) => setImmediate(resolve))
  expect(ends).toHaveLength(2)
  ends[0]!()
  await third
  expect(ends).toHaveLength(3)
})

it('renews the snapshot of an export while its reader pauses', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  let resume = () => {}
  const renewal: Answer = (res, req) => {
    resume()
    page('b', 'unused')(res, req)
  }
  answerWith(page('a', 'one'), page('b', 'two'), renewal, page('c'))
  const drained = async () => {
    if (requests().length > 2) return
    setImmediate(() => vi.advanceTimersByTime(30_000))
    await new Promise<void>((resolve) => {
      resume = resolve
    })
  }
  expect((await node.run(['kv', 'export'], { drained })).out).toBe(['a', 'b', 'c'].map(lineOf).join(''))
  expect(requests()[2]!.url).toMatch(/limit=1&.*cursor=one/)
})

it('says that an export is incomplete instead of taking a second snapshot', async () => {
  answerWith(page('a', 'one'), problem(410, 'SNAPSHOT_EXPIRED'))
  const err = expect.stringContaining('incomplete after 1 entry')
  expect(await node.run(['kv', 'export'])).toEqual({ status: 1, out: lineOf('a'), err })
})

it('points from each import command to the other', async () => {
  // A whole command without the user's --keyspace would overwrite the keys of another keyspace.
  for (const rest of [['data.jsonl'], [fileURLToPath(import.meta.url)], ['data.jsonl', '--key-field', 'id']])
    expect((await node.run(['import', ...rest])).err).toContain('write "kv import" instead of "import"')
  expect((await node.run(['kv', 'import', '.'])).err).toContain('cordillera import .')
})

it("keeps MongoDB's ids and 64-bit ids with the command of the guide", async () => {
  answerWith(json({}))
  const guide = readFileSync(new URL('../../../docs/bulk-load.md', import.meta.url), 'utf8')
  const args = /^npx cordillera (.*) < documents.jsonl$/m.exec(guide)![1]!.split(' ')
  const ids = ['{"$oid":"5f1a"}', '9007199254740993', '{"$numberLong":"9007199254740995"}', '{"$numberInt":"7"}']
  const values = ids.map((id) => `{"_id":${id}}`)
  await node.run(args, { stdin: values.join('\n') })
  const keys = ['5f1a', '9007199254740993', '9007199254740995', '7']
  expect(sentOps()).toEqual(keys.map((key, i) => ({ op: 'put', key, value: values[i] })))
  expect((await node.run(args, { stdin: '{"_id":{"$oid":"a","b":1}}' })).err).toContain('for other keys')
  expect((await node.run(args, { stdin: '{"_id":""}' })).err).toContain('KEY_EMPTY')
})

const manyLines = (count: number) => Array.from({ length: count }, (_, i) => lineOf(`k${i}`)).join('')

it('warns of repeated keys, also in different batches', async () => {
  answerWith(json({}))
  const stdin = manyLines(1_500) + manyLines(2)
  expect((await node.run(['kv', 'import'], { stdin })).err).toMatch(/^At least 2 lines .* line 1501/)
  expect((await node.run(['kv', 'import', '-o', 'json'], { stdin })).out).toBe('{"entries":1502,"repeats":2}\n')
})

it('remembers only recent keys to count repeats', () => {
  const repeats = new RepeatCounter()
  for (const n of [...Array(5_000).keys(), 0, 3_000]) repeats.add(`${n}`.padEnd(4_096), n)
  expect(repeats).toMatchObject({ count: 1, first: 3_000 })
})

it('sends the lines of a pipe that pauses, and reports a refusal without more input', async () => {
  let resume = () => {}
  const accept: Answer = (res, req) => {
    json({})(res, req)
    resume()
  }
  answerWith(accept, problem(507, 'DISK_FULL'))
  async function* pausing() {
    for (const key of ['a', 'b']) {
      yield Buffer.from(lineOf(key))
      await new Promise<void>((resolve) => {
        resume = resolve
      })
    }
  }
  expect((await node.run(['kv', 'import'], { stdin: pausing() })).err).toContain('exactly the lines before line 2')
})

it.each<[string, string, Answer[]]>([
  ['no login', 'nothing is written', [problem(401, 'UNAUTHENTICATED')]],
  ['two refusals', 'nothing is written', [problem(503, 'UNAVAILABLE'), problem(507, 'DISK_FULL')]],
  ['an internal error', 'may be written', [problem(500, 'INTERNAL')]],
  ['a lost answer and a refusal', 'may be written', [(res) => res.destroy(), problem(507, 'DISK_FULL')]],
])('after %s, an import says "%s"', async (_, words, answers) => {
  answerWith(...answers)
  expect((await node.run(['kv', 'import'], { stdin: lineOf('a') })).err).toContain(words)
})

it('admits that a batch after the refused one may be written', async () => {
  answerWith((res, req) => (requests().at(-1)!.body.includes('"k0"') ? problem(507, 'DISK_FULL') : json({}))(res, req))
  expect((await node.run(['kv', 'import'], { stdin: manyLines(1_001) })).err).toContain('line 1001 may be written')
})

it('ends a complete export with its count', async () => {
  answerWith(page('a', 'one'), page('b'))
  expect((await node.run(['kv', 'export'])).err).toBe('Exported 2 entries.\n')
})

it('import refuses an empty pipe, but not an empty file', async () => {
  for (const args of [[], ['-']])
    expect(await node.run(['kv', 'import', ...args])).toMatchObject({
      status: 1,
      err: expect.stringContaining('is empty'),
    })
  const file = join(mkdtempSync(join(tmpdir(), 'cordillera-import-')), 'empty.jsonl')
  onTestFinished(() => rmSync(dirname(file), { recursive: true }))
  writeFileSync(file, '')
  expect(await node.run(['kv', 'import', file])).toMatchObject({ status: 0, out: 'Imported 0 lines.\n' })
})

it.each(['kv import', 'kv export', 'kv scan', 'kv get a', 'kv put a v', 'kv clear --all', 'range ls'])(
  '"%s" warns if the other keyspace of its name has entries',
  async (line) => {
    const errOf = async (flags: string) => (await node.run(`${line} --keyspace ${flags}`.split(' '))).err
    node.answer = json({ entries: [], ranges: [] })
    node.keyspaces = ['h', 'p'].map((name) => ({ name, hashed: name === 'h' }))
    expect(await errOf('h')).toContain('give --keyspace h --hashed')
    expect(await errOf('p --hashed')).toContain('leave out --hashed')
    expect((await errOf('p')) + (await errOf('h --hashed'))).not.toContain('hashed')
  },
)
