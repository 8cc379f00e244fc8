import { expect, it } from 'vitest'
import { NonBlockingLogWriter } from './non-blocking-log-writer.js'

function slowReader() {
  const reader = { text: '', room: 0, code: 'EAGAIN' }
  const output = new NonBlockingLogWriter((bytes) => {
    if (reader.room === 0) throw Object.assign(new Error(), { code: reader.code })
    const taken = Buffer.from(bytes.subarray(0, reader.room))
    reader.room -= taken.length
    reader.text += taken
    return taken.length
  })
  const events = () =>
    reader.text
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line))
  return { reader, output, events }
}

it('keeps the newest lines whole while nobody reads, and reports how many it dropped', async () => {
  const { reader, output, events } = slowReader()
  reader.room = 10
  for (let i = 0; i < 3_000; i++) output.write(`${JSON.stringify({ i, text: 'x'.repeat(1_000) })}\n`)
  reader.room = 1 << 30
  await expect.poll(() => reader.text.includes('"i":2999')).toBe(true)
  const [first, report, ...rest] = events()
  expect([first.i, report.event, report.lines]).toEqual([0, 'log-lines-dropped', output.linesDropped])
  expect(1 + report.lines + rest.length).toBe(3_000)
  expect(reader.text.length).toBeLessThan(1.1 * 2 ** 20)
})

it('counts the lines that a full disk refuses', () => {
  const { reader, output, events } = slowReader()
  reader.code = 'ENOSPC'
  output.write('1\n')
  reader.room = 1_000
  output.write('2\n')
  expect(events()).toMatchObject([2, { event: 'log-lines-dropped', lines: 1 }])
})
