import { constants, existsSync, writeFileSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { CordilleraError, hasCode } from '@cordillera/base'
import { IDENTITY_FILE, type LastFailure } from '@cordillera/node'
import { RUN, userAtRiskFromRoot } from '../directory/directory-contents.js'
import { causeChain, messageOf } from '../errors.js'

/** The contents of `run/last-exit`: how `cordillera start` last ended in this directory. */
export interface LastExit extends Partial<LastFailure> {
  /** The last event in the log. Only a failure also has a `code` and a `detail`. */
  readonly event?: string
  /** Set once the node is running again. A stopped node with this mark was killed. */
  readonly startedAt?: string
}

/** The file has a fixed size and is overwritten in place, which works on most full disks. */
const FILE_BYTES = 4_096
const IN_PLACE = { flag: constants.O_WRONLY | constants.O_CREAT } as unknown as { flag: string }
/** Fits the file even if JSON needs six bytes for each character. */
const DETAIL_LENGTH_MAX = 600

/** The file only serves diagnosis, so no method fails if it cannot be read or written. */
export class LastExitFile {
  readonly #dataPath: string
  readonly #path: string

  constructor(dataPath: string) {
    this.#dataPath = dataPath
    this.#path = join(dataPath, RUN, 'last-exit')
  }

  async read(): Promise<LastExit> {
    try {
      const entries = Object.entries(JSON.parse(await readFile(this.#path, 'utf8')))
      return Object.fromEntries(entries.filter(([, value]) => typeof value === 'string'))
    } catch {
      return {}
    }
  }

  /** The last failure, unless a successful start proves that its cause is gone. */
  async lastingFailure(): Promise<LastFailure | undefined> {
    const exit = await this.read()
    return exit.event === 'start-failed' && exit.code !== 'DISK_FAILED' ? undefined : failureOf(exit)
  }

  async onStarted(): Promise<void> {
    this.#writeNow({ ...(await this.read()), startedAt: new Date().toISOString() })
  }

  onExit(event: string, error?: unknown): void {
    const isOurs = !hasCode(error, 'DIRECTORY_IN_USE') && existsSync(join(this.#dataPath, IDENTITY_FILE))
    if (isOurs) this.#writeNow(exitOf(event, error))
  }

  /** Does not block, because a write to a stalled disk may never return. */
  onStalled(event: string, error: unknown): void {
    writeFile(this.#path, encodeInPlace(exitOf(event, error)), IN_PLACE).catch(() => {})
  }

  #writeNow(exit: LastExit): void {
    try {
      if (userAtRiskFromRoot(this.#dataPath) === undefined) writeFileSync(this.#path, encodeInPlace(exit), IN_PLACE)
    } catch {
      // The log has the same information.
    }
  }
}

/** Undefined if the last process was stopped or killed from outside. */
export function failureOf({ at, code, detail, startedAt }: LastExit): LastFailure | undefined {
  return at && code && startedAt === undefined ? { at, code, detail: detail ?? '' } : undefined
}

function exitOf(event: string, error: unknown): LastExit {
  const at = new Date().toISOString()
  if (error === undefined) return { at, event }
  const [message, root] = [messageOf(error), messageOf(causeChain(error).at(-1) ?? error)]
  const detail = (message.includes(root) ? message : `${message} (${root})`).slice(0, DETAIL_LENGTH_MAX)
  return { at, event, code: error instanceof CordilleraError ? error.code : 'INTERNAL', detail }
}

/** Pads the JSON to the fixed size. */
export function encodeInPlace(content: object): Buffer {
  const bytes = Buffer.alloc(FILE_BYTES, ' ')
  bytes.write(JSON.stringify(content))
  return bytes.fill('\n', FILE_BYTES - 1)
}
