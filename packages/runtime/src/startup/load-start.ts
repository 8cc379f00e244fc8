import { loadLazily } from '@cordillera/base'

/** A standalone node needs none of the code that starts a server. */
export const loadStartNode = async () => (await loadLazily(() => import('./start.js'))).startNode
