import { conflict, every, type Timer, waitAtMost } from '@cordillera/base'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import type { BackupJobContext } from './backup-job-context.js'
import type { BackupChoice } from './catalog.js'
import { deleteFolder, isProblem, tryFile } from './location.js'

/** The time at which the pin was written, and a random number that tells restores apart. */
const PIN_NAME = /^restoring-(\d{1,16})-\d+$/
/** How long a pin lasts. It leaves time to repeat a restore that was interrupted. */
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
    const path = `${this.#folder}/restoring-${Math.floor(host.clock.wallMs())}-${host.random.u32()}`
    this.#paths.push(path)
    return files.write(path, new Uint8Array())
  }
}

/** Resolves to false if a restore needs the backup. */
export async function deleteUnlessPinned(job: BackupJobContext, location: string, name: string): Promise<boolean> {
  const isLivePin = (file: string): boolean => livePinMs(job, file) !== undefined
  if ((await job.files.list(`${location}/${name}`)).some(isLivePin)) return false
  await deleteFolder(job, location, name)
  return true
}

/**
 * Throws `CONFLICT` if the newest backup was made after an unfinished restore had begun. It may hold
 * the half-restored data, so a repetition of that restore would succeed and change nothing.
 */
export async function checkNoUnfinishedRestore(job: BackupJobContext, { backup, begun }: BackupChoice): Promise<void> {
  const isEarlierPin = (file: string): boolean =>
    (livePinMs(job, file) ?? Number.POSITIVE_INFINITY) * TIMESTAMPS_PER_MS < backup.first
  for (const { path, summary } of begun) {
    if (path === backup.path || summary === undefined || !(await job.files.list(path)).some(isEarlierPin)) continue
    throw conflict(
      `a restore of ${path} was interrupted or still runs. The newer ${backup.path} may hold half-restored data, unless that restore had another target or was repeated before it. Give the folder that you want as the location`,
    )
  }
}

/** The time at which a pin was written. Undefined for an expired pin, and for any other file. */
function livePinMs(job: BackupJobContext, file: string): number | undefined {
  const writtenMs = Number(PIN_NAME.exec(file)?.[1])
  return job.host.clock.wallMs() - writtenMs < PIN_MS ? writtenMs : undefined
}
