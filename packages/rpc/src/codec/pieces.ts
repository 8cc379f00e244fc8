import { Buffer } from 'node:buffer'
import { unpin } from './raft-codec.js'
import { malformed } from './record.js'

/** Each piece costs an object, so only the last one may be shorter. */
const PIECE_BYTES_MIN = 1024

/** Joins the pieces of a record that its sender has cut. A sender cuts one record at a time. */
export class Pieces {
  /** The size of the pieces so far. */
  bytes = 0
  readonly #bytesMax: number
  #pieces: Uint8Array[] = []

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  /** With the last piece, returns a frame that holds the record. Throws `CORRUPT`. */
  add(piece: Buffer, restBytes: number): Uint8Array | undefined {
    this.bytes += piece.length
    if (this.bytes + restBytes > this.#bytesMax) throw malformed('too many pieces')
    if (restBytes > 0) {
      if (piece.length < PIECE_BYTES_MIN) throw malformed('piece is too short')
      this.#pieces.push(unpin(piece))
      return undefined
    }
    const frame = Buffer.concat([...this.#pieces, piece])
    this.#pieces = []
    this.bytes = 0
    return frame
  }
}
