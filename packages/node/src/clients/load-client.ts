import { loadLazily } from '@cordillera/base'

/** The owner of an embedded database needs no client. */
export const loadClusterClient = async () => (await loadLazily(() => import('./cluster-client.js'))).ClusterClient
