import fs from 'node:fs'

/** The file is preallocated and never read, so writes simply wrap around. */
const FILE_BYTES = 256 << 20
const PIECE = Buffer.alloc(4 << 20)

/** Group commit: one synced write covers all appends that arrived during the previous one. */
export class SyncedLog {
  #file
  #at = 0
  #isWriting = false
  #bytes = []
  #waiting = []

  constructor(path) {
    const file = fs.openSync(path, 'w')
    for (let at = 0; at < FILE_BYTES; at += PIECE.length) fs.writeSync(file, PIECE, 0, PIECE.length, at)
    fs.fsyncSync(file)
    fs.closeSync(file)
    this.#file = fs.openSync(path, fs.constants.O_RDWR | fs.constants.O_DSYNC)
  }

  append(bytes, onDurable) {
    this.#bytes.push(bytes)
    this.#waiting.push(onDurable)
    if (!this.#isWriting) this.#write()
  }

  #write() {
    const [bytes, waiting] = [Buffer.concat(this.#bytes), this.#waiting]
    this.#bytes = []
    this.#waiting = []
    this.#isWriting = true
    if (this.#at + bytes.length > FILE_BYTES) this.#at = 0
    fs.write(this.#file, bytes, 0, bytes.length, this.#at, (error) => {
      if (error) throw error
      this.#isWriting = false
      for (const onDurable of waiting) onDurable()
      if (!this.#isWriting && this.#bytes.length > 0) this.#write()
    })
    this.#at += bytes.length
  }
}
