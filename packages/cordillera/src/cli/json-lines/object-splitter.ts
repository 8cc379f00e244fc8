import { badRequest, CordilleraError } from '@cordillera/base'
import { type ParsedTokenInfo, Tokenizer, TokenParser, TokenType } from '@streamparser/json'
import { type JsonRecord, type RecordSplitter, recordTooLarge } from './record-splitter.js'

/** The parser's time for each value grows with its depth. */
const DEPTH_MAX = 1_000
const EXCERPT_BYTES = 40

/**
 * Splits arrays of objects, and objects that follow each other, however they are indented. The
 * parser only checks the syntax and finds the bounds, so that numbers and strings keep their spelling.
 */
export class ObjectSplitter implements RecordSplitter {
  readonly unit = 'object'
  number = 1
  readonly #bytesMax: number
  readonly #tokenizer = new Tokenizer({ separator: '\n' })
  /** With these options, it keeps no values, and takes one after another. */
  readonly #parser = new TokenParser({ paths: [], keepStack: false, separator: '' })
  readonly #finished: JsonRecord[] = []
  #currentLine: number
  #depth = 0
  /** The open object, with its bytes from earlier chunks. */
  #open: { readonly line: number; readonly depth: number; readonly offset: number; pieces: Buffer[] } | undefined
  #chunk = Buffer.alloc(0)
  #chunkOffset = 0
  #lastTokenOffset = 0

  constructor(firstLine: number, bytesMax: number) {
    this.#currentLine = firstLine
    this.#bytesMax = bytesMax
    this.#tokenizer.onToken = (token) => this.#onToken(token)
  }

  get line(): number {
    return this.#open?.line ?? this.#currentLine
  }

  push(text: string, records: JsonRecord[]): void {
    this.#chunkOffset += this.#chunk.length
    this.#chunk = Buffer.from(text)
    try {
      this.#tokenizer.write(this.#chunk)
    } catch (cause) {
      if (cause instanceof CordilleraError) throw cause
      // The parser's message names only its own states.
      const excerpt = this.#chunkFrom(this.#lastTokenOffset).toString('utf8', 0, EXCERPT_BYTES).trim()
      throw badRequest(`line ${this.#currentLine} is not valid JSON near '${excerpt.split(/[\r\n]/)[0]}'`, cause)
    } finally {
      for (const record of this.#finished.splice(0)) records.push(record)
    }
    this.#open?.pieces.push(this.#chunkFrom(this.#open.offset))
    const heldFrom = this.#open?.offset ?? this.#lastTokenOffset
    if (this.#chunkOffset + this.#chunk.length - heldFrom > this.#bytesMax) throw recordTooLarge(this)
  }

  end(): void {
    try {
      this.#tokenizer.end()
      this.#parser.end()
    } catch (cause) {
      throw badRequest('the input ends before its JSON is complete', cause)
    }
  }

  #onToken(info: ParsedTokenInfo): void {
    const { token, offset } = info
    this.#lastTokenOffset = offset
    if (token === TokenType.SEPARATOR) {
      this.#currentLine++
      return
    }
    this.#parser.write(info)
    if (this.#open === undefined) this.#onTokenBetweenObjects(info)
    if (token === TokenType.LEFT_BRACE || token === TokenType.LEFT_BRACKET) {
      if (++this.#depth > DEPTH_MAX) throw badRequest(`the object is nested more than ${DEPTH_MAX} levels deep`)
    } else if (token === TokenType.RIGHT_BRACE || token === TokenType.RIGHT_BRACKET) {
      if (--this.#depth !== this.#open?.depth) return
      const { pieces, line, offset: start } = this.#open
      const last = this.#chunk.subarray(Math.max(0, start - this.#chunkOffset), offset + 1 - this.#chunkOffset)
      this.#finished.push({ text: Buffer.concat([...pieces, last]).toString(), number: this.number++, line })
      this.#open = undefined
    }
  }

  #onTokenBetweenObjects({ token, offset }: ParsedTokenInfo): void {
    const isOfOuterArray =
      this.#depth === 0
        ? token === TokenType.LEFT_BRACKET
        : token === TokenType.COMMA || token === TokenType.RIGHT_BRACKET
    if (isOfOuterArray) return
    if (token !== TokenType.LEFT_BRACE) throw badRequest('each item must be a JSON object, like {"id":1}')
    this.#open = { line: this.#currentLine, depth: this.#depth, offset, pieces: [] }
  }

  #chunkFrom(offset: number): Buffer {
    return this.#chunk.subarray(Math.max(0, offset - this.#chunkOffset))
  }
}
