import { hasCode } from '@cordillera/base'

const RETRIES_MAX = 10

/** Repeats a read-modify-write of a system row when another writer got there first. */
export async function retryOnConflict<T>(update: () => Promise<T>): Promise<T> {
  for (let retries = 0; ; retries++) {
    try {
      return await update()
    } catch (error) {
      if (!hasCode(error, 'VERSION_MISMATCH') || retries >= RETRIES_MAX) throw error
    }
  }
}
