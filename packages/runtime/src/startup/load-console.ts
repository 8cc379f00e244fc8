import { loadLazily } from '@cordillera/base'

/** Loads the files of the web console, which a process needs only once a browser asks for them. */
export const loadConsole = (): Promise<typeof import('@cordillera/console')> =>
  loadLazily(() => import('@cordillera/console'))
