// @ts-check
import { PROTOCOL_REHEARSAL } from '@cordillera/base'

// With `node --import`, this makes the build play its successor, which has a later protocol.
const { release } = await import(new URL('../packages/cordillera/dist/version.js', import.meta.url).href)
Object.assign(release, { name: '99.0.0', newest: PROTOCOL_REHEARSAL })
