import { Readable } from 'node:stream'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { parseRecord } from './parse-record.js'
import { RecordReader } from './record-reader.js'

/** Spellings that a parser would change, or that could put its offsets wrong. */
const anyValue = fc.oneof(
  fc.jsonValue({ stringUnit: 'binary', maxDepth: 2 }).map((value) => JSON.stringify(value)),
  fc.constantFrom('1.10', '-0', '1E400', '12345678901234567891', '"\\ud83d\\ude00\\u00e9\\/"', '"\\ud800 \\udc00"'),
  fc.constantFrom('"\ufeff é😀"', '"} {\\" \\\\"', '"a  b\\n"'),
)
const anyTokens = fc.array(anyValue).map((values) => {
  const members = values.flatMap((value, i) => [',', `"${i % 3}"`, ':', value])
  return ['{', '"id"', ':', '9007199254740993', ...members, '}']
})
const layouts: ((objects: string[][]) => string)[] = [
  (objects) => objects.map((tokens) => tokens.join('')).join('\r\n'),
  (objects) => objects.map((tokens) => tokens.join('')).join('\r'),
  (objects) => objects.map((tokens) => tokens.join('\n  ')).join('\n'),
  (objects) => objects.map((tokens) => tokens.join('\r  ')).join('\r'),
  (objects) => objects.map((tokens) => tokens.join('')).join(''),
  (objects) => objects.map((tokens) => tokens.join('')).join(' '),
  (objects) => `[${objects.map((tokens) => tokens.join(''))}]`,
  (objects) => `\n [\r\n${objects.map((tokens) => tokens.join(' \r\n\t'))}\r\n]\r\n`,
  (objects) => objects.map((tokens) => `[${tokens.join('')}]`).join(''),
]

it('reads the same documents from every layout, encoding and size of chunks', async () => {
  const property = fc.property(
    fc.array(anyTokens, { minLength: 1 }),
    fc.constantFrom(...layouts),
    fc.constantFrom('utf8', 'utf16le'),
    fc.integer({ min: 1, max: 300 }),
    async (objects, layout, encoding, size) => {
      const bytes = Buffer.from(`\ufeff${layout(objects)}`, encoding)
      const length = Math.ceil(bytes.length / size)
      const chunks = Array.from({ length }, (_, i) => bytes.subarray(i * size, (i + 1) * size))
      const puts = []
      for await (const records of new RecordReader(1 << 20).read(Readable.from(chunks)))
        puts.push(...records.map(({ text }) => JSON.parse(parseRecord(text, 'id').json)))
      expect(puts).toEqual(objects.map((tokens) => ({ op: 'put', key: '9007199254740993', value: tokens.join('') })))
    },
  )
  await fc.assert(property, { seed: 1, numRuns: 100 })
})

async function* endless(start: string, repeated: string): AsyncGenerator<Uint8Array> {
  yield Buffer.from(start)
  for (;;) yield Buffer.from(repeated)
}

it.each([
  ['VALUE_TOO_LARGE', '{}\n{"a":"', 'x'],
  ['VALUE_TOO_LARGE', '{"a":[', '{},'],
  ['VALUE_TOO_LARGE', '[{"a":[\n', '1,\n'],
  ['VALUE_TOO_LARGE', '["', 'x'],
  ['BAD_REQUEST', '[{"a":', '['],
  ['BAD_REQUEST', '', 'x'],
])('stops with %s at %j and an endless run of %j', async (code, start, repeated) => {
  const read = async () => {
    for await (const _ of new RecordReader(10_000).read(endless(start, repeated.repeat(100))));
  }
  await expect(read()).rejects.toMatchObject({ code })
})

it.each([
  ['[', '{},'],
  ['', '{}\r'],
])('streams an endless line of small objects: %j, %j', async (start, repeated) => {
  let count = 0
  for await (const records of new RecordReader(100).read(endless(start, repeated))) {
    count += records.length
    if (count >= 1_000) break
  }
  expect(count).toBe(1_000)
})

it('refuses a huge document without parsing it as an entry', () => {
  expect(() => parseRecord(`{"rows":[${'{},'.repeat(5 << 20)}`, undefined)).toThrow('a document of over')
})

it.each([undefined, 'id'])('advises to import the array inside a wrapper (key field: %s)', (keyField) => {
  expect(() => parseRecord('{"count":1,"users":[{"id":1}]}', keyField)).toThrow('"users" holds the documents')
  expect(() => parseRecord('{"tags":["a"]}', keyField)).not.toThrow('that array')
})
