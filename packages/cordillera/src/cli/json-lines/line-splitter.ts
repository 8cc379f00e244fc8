import { type JsonRecord, type RecordSplitter, recordTooLarge } from './record-splitter.js'

/** Splits JSON Lines, and skips blank lines. Unlike `readline`, it limits the length of a line. */
export class LineSplitter implements RecordSplitter {
  readonly unit = 'line'
  line: number
  readonly #lengthMax: number
  #unfinished = ''

  constructor(firstLine: number, lengthMax: number) {
    this.line = firstLine
    this.#lengthMax = lengthMax
  }

  get number(): number {
    return this.line
  }

  push(text: string, records: JsonRecord[]): void {
    let start = 0
    for (let end = text.indexOf('\n'); end >= 0; end = text.indexOf('\n', start)) {
      this.#unfinished += text.slice(start, end)
      this.end(records)
      this.line++
      start = end + 1
    }
    this.#unfinished += text.slice(start)
    if (this.#unfinished.length > this.#lengthMax) throw recordTooLarge(this)
  }

  end(records: JsonRecord[]): void {
    // This also removes a carriage return, and the byte order mark of a concatenated file.
    const text = this.#unfinished.trim()
    this.#unfinished = ''
    if (text !== '') records.push({ text, number: this.line, line: this.line })
  }
}
