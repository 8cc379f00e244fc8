import { PROTOCOL_NEWEST, PROTOCOL_REHEARSAL, type Release } from '@cordillera/base'

/** Both run today's code. Only the next one reads and writes the rehearsal protocol. */
export const THIS_RELEASE: Release = { name: '1.0.0', newest: PROTOCOL_NEWEST }
export const NEXT_RELEASE: Release = { name: '2.0.0', newest: PROTOCOL_REHEARSAL }
