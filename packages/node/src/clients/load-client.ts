/** The owner of an embedded database needs no client. */
export const loadClusterClient = async () => (await import('./cluster-client.js')).ClusterClient
