import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { describe, expect, it, onTestFinished } from 'vitest'
import { decodeText, decodeTextStream } from './decode-text.js'
import { readToken } from './token-file.js'

const TEXT = 'é😀\ufffd\ufeff\r\n'
const utf16 = (text: string) => Buffer.from(`\ufeff${text}`, 'utf16le')

/** Expects the same result from the whole file, and from chunks of every size. */
async function expectDecoded(bytes: Buffer, text: string, fault?: string): Promise<void> {
  if (fault === undefined) expect(decodeText(bytes)).toBe(text)
  else expect(() => decodeText(bytes)).toThrow(fault)
  for (let size = 1; size <= bytes.length; size++) {
    const chunks = Array.from(bytes, (_, i) => bytes.subarray(i * size, (i + 1) * size))
    const result: { text: string; fault?: string } = { text: '' }
    try {
      for await (const piece of decodeTextStream(Readable.from(chunks))) result.text += piece
    } catch (error) {
      result.fault = (error as Error).message
    }
    expect(result).toEqual({ text, fault: fault && expect.stringContaining(fault) })
  }
}

describe.each<[string, (text: string) => Buffer, number[]]>([
  ['UTF-8', (text) => Buffer.from(text), [0xfc]],
  ['UTF-8', (text) => Buffer.from(`\ufeff${text}`), [0xe2, 0x82]],
  ['UTF-16LE', utf16, [0x00, 0xd8]],
  ['UTF-16BE', (text) => utf16(text).swap16(), [0xdc, 0x00]],
])('%s', (name, encode, invalid) => {
  it.each(['', 'a', TEXT])('decodes %j', (text) => expectDecoded(encode(text), text))

  it.each(['', 'more'])('yields the text before an invalid byte that is followed by "%s"', (rest) =>
    expectDecoded(Buffer.from([...encode(TEXT), ...invalid, ...Buffer.from(rest)]), TEXT, `not ${name}`),
  )
})

it('refuses UTF-16 without a mark', () => expectDecoded(Buffer.from('{}', 'utf16le'), '{', 'byte order mark'))

it('reads a token that PowerShell has saved, and names the fault of one in Latin-1', () => {
  const directory = mkdtempSync(join(tmpdir(), 'cordillera-token-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'token')
  writeFileSync(path, utf16('secret\r\n'))
  expect(readToken(path)).toBe('secret')
  writeFileSync(path, 'secret\xa0', 'latin1')
  expect(() => readToken(path)).toThrow('not UTF-8')
})
