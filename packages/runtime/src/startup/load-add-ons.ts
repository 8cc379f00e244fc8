import { loadLazily } from '@cordillera/base'
import type { CordilleraNode } from '@cordillera/node'
import type { AddOn } from '@cordillera/server'
import type { StartConfig } from '../config/start-config.js'

/** Loads only the code of the add-ons that the settings turn on. */
export async function loadAddOns({ etcd }: StartConfig): Promise<AddOn<CordilleraNode>[]> {
  if (etcd === undefined) return []
  const { etcdAddOn } = await loadLazily(() => import('@cordillera/etcd-server'))
  return [etcdAddOn(etcd)]
}
