import { Cordillera, seal } from '@cordillera/database'
import { destroy, repair } from './maintenance.js'
import { type OpenOptions, prepareOpen } from './open.js'

/** `open()` as a class, for code that was written for `classic-level` or `level`. */
export class ClassicLevel<KDefault = string, VDefault = string> extends Cordillera<KDefault, VDefault> {
  static readonly destroy = destroy
  static readonly repair = repair

  constructor(location: string, options?: OpenOptions<KDefault, VDefault> | null) {
    const [deps, rest] = prepareOpen(location, options ?? {})
    super(seal(deps), rest)
  }
}
