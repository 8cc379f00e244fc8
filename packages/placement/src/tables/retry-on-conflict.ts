import { ignoreMismatch, unavailable } from '@cordillera/base'

/** Each conflict means that another writer succeeded, so about ten can race without an error. */
const RETRIES_MAX = 10

/** Repeats a read-modify-write of a system row when another writer got there first. */
export async function retryOnConflict<T>(update: () => Promise<T>): Promise<T> {
  for (let retries = 0; ; retries++) {
    try {
      return await update()
    } catch (error) {
      ignoreMismatch(error)
      if (retries >= RETRIES_MAX) throw unavailable('other changes kept coming first; nothing was written', error)
    }
  }
}
