/** A hash of all events of a run, in order. It uses two 32-bit lanes of FNV-1a. */
export class Trace {
  #a = 0x811c9dc5
  #b = 0xc9dc5811

  noteText(text: string): void {
    for (let i = 0; i < text.length; i++) this.#add(text.charCodeAt(i))
    this.#add(0xffff)
  }

  noteBytes(bytes: Uint8Array): void {
    for (let i = 0; i < bytes.length; i++) this.#add(bytes[i]!)
    this.#add(0xffff)
  }

  get hash(): string {
    return hex(this.#a) + hex(this.#b)
  }

  #add(value: number): void {
    this.#a = Math.imul(this.#a ^ value, 0x01000193)
    this.#b = Math.imul(this.#b ^ value ^ (this.#a >>> 24), 0x01000193)
  }
}

function hex(word: number): string {
  return (word >>> 0).toString(16).padStart(8, '0')
}
