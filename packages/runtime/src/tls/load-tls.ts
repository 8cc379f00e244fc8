import { loadLazily } from '@cordillera/base'
import type { ReloadingTls, ReloadingTlsDeps } from './reloading-tls.js'

/** Loads the code for TLS only if there is a directory. */
export async function loadTls(
  directory: string | undefined,
  deps: ReloadingTlsDeps,
): Promise<ReloadingTls | undefined> {
  return directory === undefined
    ? undefined
    : (await loadLazily(() => import('./reloading-tls.js'))).ReloadingTls.load(directory, deps)
}

/** Reads and checks the directory once, for the options of a single connection. */
export async function loadClientTls(directory: string) {
  const { checkTlsFiles, dialOptions, readTlsFiles } = await loadLazily(() => import('./tls-directory.js'))
  return dialOptions(checkTlsFiles(await readTlsFiles(directory), 'client', Date.now()))
}

/** Only `cordillera cert` needs the X.509 library, which is slow to load. */
export const loadCaDirectory = () => loadLazily(() => import('./ca-directory.js'))
