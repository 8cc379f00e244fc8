import { type Logger, Semaphore } from '@cordillera/base'
import type { Disk } from '@cordillera/storage'
import * as v from 'valibot'
import { readSmallFile, replaceSmallFile } from '../small-file.js'
import { membersSchema, type NodeAddress } from './join-messages.js'

const FILE = 'peers'

/**
 * Stores the last known peer addresses, so a node finds its cluster without `--join` even if all
 * initial nodes are gone. The file is only a hint, so errors are logged and ignored.
 */
export class PeerAddressFile {
  readonly #disk: Disk
  readonly #logger: Logger
  #savedText = ''
  readonly #writes = new Semaphore(1)

  constructor(disk: Disk, logger: Logger) {
    this.#disk = disk
    this.#logger = logger
  }

  async read(): Promise<NodeAddress[]> {
    try {
      const bytes = await readSmallFile(this.#disk, FILE)
      // A node that has never had a peer needs no file.
      const text = bytes === undefined ? '[]' : new TextDecoder().decode(bytes)
      const peers = v.parse(membersSchema, JSON.parse(text))
      this.#savedText = text
      return peers
    } catch (error) {
      this.#logger.warn('peers-not-read', { error: String(error) })
      return []
    }
  }

  /** Writes in the background, unless nothing has changed or a write is in progress. */
  save(peers: readonly NodeAddress[]): void {
    const text = JSON.stringify([...peers].sort((a, b) => a.nodeId - b.nodeId))
    if (!this.#writes.isFree || text === this.#savedText) return
    const write = async (): Promise<void> => {
      await replaceSmallFile(this.#disk, FILE, new TextEncoder().encode(text))
      this.#savedText = text
    }
    this.#writes.run(write).catch((error) => this.#logger.debug('peers-not-written', { error: String(error) }))
  }
}
