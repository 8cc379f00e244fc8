import { badRequest, type CordilleraError } from '@cordillera/base'
import { decodeTextStream } from '@cordillera/runtime'
import { LineSplitter } from './line-splitter.js'
import { ObjectSplitter } from './object-splitter.js'
import { hasAdjacentObjects } from './parse-record.js'
import type { JsonRecord, RecordSplitter } from './record-splitter.js'

/** Enough to see a table's header below its title. */
const SAMPLE_LENGTH = 1_000

/**
 * Reads the records of an import. The input is JSON Lines if its first line looks like one whole
 * object. All other JSON goes through a slower, streaming parser.
 */
export class RecordReader {
  /** Tells the unit and the place. It is replaced once, before the first record. */
  splitter: RecordSplitter
  readonly #sizeMax: number

  /** A record is refused, before it is parsed, once its text is larger than `sizeMax`. */
  constructor(sizeMax: number) {
    this.#sizeMax = sizeMax
    this.splitter = new LineSplitter(1, sizeMax)
  }

  /** Yields the records that each chunk completes, and all records before a fault. */
  async *read(input: AsyncIterable<Uint8Array>): AsyncGenerator<JsonRecord[]> {
    const texts = decodeTextStream(input)
    const records: JsonRecord[] = []
    try {
      const head = await this.#readHead(texts)
      if (head.length > 0) this.splitter = this.#splitterFor(head.join(''))
      for (const source of [head, texts]) {
        for await (const text of source) {
          this.splitter.push(text, records)
          yield records.splice(0)
        }
        head.length = 0
      }
      this.splitter.end(records)
    } catch (error) {
      yield records
      throw error
    } finally {
      await texts.return(undefined)
    }
    yield records
  }

  /** Skips white space, and reads until the first line ends or turns out to begin an array. */
  async #readHead(texts: AsyncIterator<string>): Promise<string[]> {
    const head: string[] = []
    let length = 0
    for (let next = await texts.next(); !next.done; next = await texts.next()) {
      const text = head.length === 0 ? next.value.trimStart() : next.value
      // The splitter counts the blank lines.
      this.splitter.push(next.value.slice(0, next.value.length - text.length), [])
      if (text === '') continue
      head.push(text)
      length += text.length
      if (head[0]!.startsWith('[') || text.includes('\n') || length > this.#sizeMax) break
    }
    return head
  }

  #splitterFor(head: string): RecordSplitter {
    if (!/^[[{]/.test(head)) throw notJson(head.slice(0, SAMPLE_LENGTH))
    const firstLine = head.split('\n', 1)[0]!.trimEnd()
    const isJsonLines =
      head.startsWith('{') &&
      firstLine.endsWith('}') &&
      !firstLine.includes('\r') &&
      firstLine.length <= this.#sizeMax &&
      !hasAdjacentObjects(firstLine)
    return new (isJsonLines ? LineSplitter : ObjectSplitter)(this.splitter.line, this.#sizeMax)
  }
}

function notJson(sample: string): CordilleraError {
  const delimiter = ['\t', ';', ','].reduce((best, one) =>
    sample.split(one).length > sample.split(best).length ? one : best,
  )
  if (/^\s*[[{<]/m.test(sample) || !sample.includes(delimiter)) {
    const start = sample.split(/[\r\n]/)[0]!.slice(0, 40)
    return badRequest(`the input must be JSON Lines or an array of objects, but it begins with '${start}'`)
  }
  const separator = { '\t': ' --ifs tab', ';': ' --ifs semicolon' }[delimiter] ?? ''
  return badRequest(
    `the input looks like CSV, but must be JSON; save it as UTF-8, install Miller, and import the output of: mlr -S --icsv${separator} --ojsonl cat FILE`,
  )
}
