import type { Clock } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'

/** Its time stands still, but deferred work runs, as real sockets need. */
export const testClock: Clock = Object.assign(new ManualClock(), {
  defer: (callback: () => void) => void setImmediate(callback),
})
