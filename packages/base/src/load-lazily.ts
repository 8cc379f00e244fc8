import { CordilleraError, isOutOfDescriptors, tooManyOpenFiles } from './errors.js'

/**
 * Runs an `import()`. Every lazy load goes through here, because its files may be gone: an upgrade
 * in place replaces them while the old process still runs.
 *
 * Rejects with `RESTART_NEEDED` or `TOO_MANY_OPEN_FILES`. The caller must fail only the call that
 * needs the code, and must not keep the rejection. Work that a running node starts by itself, or
 * needs in order to close, must not depend on a lazy load.
 */
export async function loadLazily<Module>(load: () => Promise<Module>): Promise<Module> {
  try {
    return await load()
  } catch (cause) {
    if (cause instanceof CordilleraError) throw cause
    if (isOutOfDescriptors(cause)) throw tooManyOpenFiles('a part of Cordillera cannot be loaded', cause)
    const [reason] = String((cause as Error).message).split('\n')
    const detail = `a part of Cordillera cannot be loaded (${reason}). If the package was upgraded or moved, restart this process. Otherwise install it again`
    throw new CordilleraError('RESTART_NEEDED', { detail, cause })
  }
}
