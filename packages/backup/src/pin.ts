import { every, type Timer, waitAtMost } from '@cordillera/base'
import type { BackupJobContext } from './backup-job-context.js'
import { deleteFolder, isProblem, tryFile } from './location.js'

/** The time at which the pin was written, and a random number that tells restores apart. */
const PIN_NAME = /^restoring-(\d{1,16})-\d+$/
/** The cluster id of the target, and the versions `begunAt` and `at` of an `UnfinishedRestore`. */
export const MARK_NAME = /^unfinished-([0-9a-f]{32})-(\d{1,16})-(\d{1,16})$/
/** How long a pin lasts. It leaves time to repeat a restore that has left no mark. */
const PIN_MS = 86_400_000
/** A running restore writes a new pin this often. */
const RENEW_MS = 3_600_000
/** How long the end of a restore waits for a location that hangs. */
const RELEASE_MS = 1_000

/** Keeps `keep` from taking a backup away while a restore needs it. */
export class BackupPin {
  readonly #job: BackupJobContext
  readonly #folder: string
  readonly #paths: string[] = []
  #renewal: Timer | undefined
  #held: Promise<() => Promise<void>> | undefined

  constructor(job: BackupJobContext, folder: string) {
    this.#job = job
    this.#folder = folder
  }

  /** A location that is read-only or full takes no pin, so the needed files are held open. */
  async take(neededFiles: readonly string[]): Promise<void> {
    const job = this.#job
    if (isProblem(await tryFile(job, this.#folder, () => this.#write()))) {
      this.#held = job.host.holdOpen(neededFiles)
      await job.wait(this.#held)
    } else {
      this.#renewal = every(job.host.clock, RENEW_MS, () => this.#write().catch(() => {}))
    }
  }

  /** If the restore must be repeated, its pin stays until it expires. */
  async release({ mustRepeat }: { mustRepeat: boolean }): Promise<void> {
    this.#renewal?.cancel()
    const removals = mustRepeat ? [] : this.#paths.map((path) => this.#job.cleanUp(path))
    await waitAtMost(this.#job.host.clock, RELEASE_MS, Promise.all([this.#held?.then((close) => close()), ...removals]))
  }

  #write(): Promise<void> {
    const { files, host } = this.#job
    const path = `${this.#folder}/restoring-${Math.floor(host.clock.wallMs())}-0${host.random.u32()}`
    this.#paths.push(path)
    return files.write(path, new Uint8Array())
  }
}

/** Resolves to false if a restore needs the backup. */
export async function deleteUnlessPinned(job: BackupJobContext, location: string, name: string): Promise<boolean> {
  const isPinOrMark = (file: string): boolean => livePinMs(job, file) !== undefined || MARK_NAME.test(file)
  if ((await job.files.list(`${location}/${name}`)).some(isPinOrMark)) return false
  await deleteFolder(job, location, name)
  return true
}

/**
 * Like {@link livePinMs}, but only for the pins of releases up to 0.2.0, which write no marks. Their
 * random number has no leading zero.
 */
export function oldPinMs(job: BackupJobContext, file: string): number | undefined {
  return /-0\d+$/.test(file) ? undefined : livePinMs(job, file)
}

/** The time at which a pin was written. Undefined for an expired pin, and for any other file. */
function livePinMs(job: BackupJobContext, file: string): number | undefined {
  const writtenMs = Number(PIN_NAME.exec(file)?.[1])
  return job.host.clock.wallMs() - writtenMs < PIN_MS ? writtenMs : undefined
}
