import type { Whoami } from '@cordillera/api'
import { Activity, Flame, KeyRound, Layers, LayoutGrid, Scale, Server, SlidersHorizontal } from 'lucide-react'
import { mayReadKeys } from '../model/rights.js'

export const MENU_PAGES = [
  { page: '', label: 'Overview', icon: LayoutGrid },
  { page: 'ranges', label: 'Ranges', icon: Layers },
  { page: 'heatmap', label: 'Heatmap', icon: Flame },
  { page: 'nodes', label: 'Nodes', icon: Server },
  { page: 'rebalance', label: 'Rebalance', icon: Scale },
  { page: 'activity', label: 'Activity', icon: Activity },
  { page: 'keys', label: 'Keys', icon: KeyRound },
  { page: 'settings', label: 'Settings', icon: SlidersHorizontal },
]

/** The pages that the user's roles allow. */
export const menuPagesOf = (me: Whoami) =>
  MENU_PAGES.filter(({ page }) => (page === 'keys' ? mayReadKeys(me) : me.isViewer))
