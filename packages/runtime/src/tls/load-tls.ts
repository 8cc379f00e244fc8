import type { ReloadingTls, ReloadingTlsDeps } from './reloading-tls.js'

/** Loads the code for TLS only if there is a directory. */
export async function loadTls(
  directory: string | undefined,
  deps: ReloadingTlsDeps,
): Promise<ReloadingTls | undefined> {
  return directory === undefined ? undefined : (await import('./reloading-tls.js')).ReloadingTls.load(directory, deps)
}

/** Only `cordillera cert` needs the X.509 library, which is slow to load. */
export const loadCaDirectory = () => import('./ca-directory.js')
