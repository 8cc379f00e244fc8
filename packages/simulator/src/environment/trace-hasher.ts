const time = new Float64Array(1)
const timeBytes = new Uint8Array(time.buffer)
const FNV_PRIME = 0x01000193
const END = 0xffff

/** A hash of all events of a run, in order. It uses two 32-bit lanes of FNV-1a. */
export class TraceHasher {
  readonly #lanes = Int32Array.of(0x811c9dc5, 0xc9dc5811)

  /** Hashes the bits of the time, because printing it would cost more than most events. */
  noteTime(ms: number): void {
    time[0] = ms
    this.noteBytes(timeBytes)
  }

  noteText(text: string): void {
    let a = this.#lanes[0]!
    let b = this.#lanes[1]!
    for (let i = 0; i <= text.length; i++) {
      const value = i < text.length ? text.charCodeAt(i) : END
      a = Math.imul(a ^ value, FNV_PRIME)
      b = Math.imul(b ^ value ^ (a >>> 24), FNV_PRIME)
    }
    this.#lanes[0] = a
    this.#lanes[1] = b
  }

  noteBytes(bytes: Uint8Array): void {
    let a = this.#lanes[0]!
    let b = this.#lanes[1]!
    for (let i = 0; i <= bytes.length; i++) {
      const value = i < bytes.length ? bytes[i]! : END
      a = Math.imul(a ^ value, FNV_PRIME)
      b = Math.imul(b ^ value ^ (a >>> 24), FNV_PRIME)
    }
    this.#lanes[0] = a
    this.#lanes[1] = b
  }

  get hash(): string {
    return hex(this.#lanes[0]!) + hex(this.#lanes[1]!)
  }
}

function hex(word: number): string {
  return (word >>> 0).toString(16).padStart(8, '0')
}
