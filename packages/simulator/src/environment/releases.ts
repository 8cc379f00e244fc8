import { PROTOCOL_NEWEST, PROTOCOL_REHEARSAL, Protocol, type Release } from '@cordillera/base'

/** All run today's code, and differ only in the newest protocol that they read and write. */
export const FIRST_RELEASE: Release = { name: '0.1.0', newest: Protocol.first }
export const THIS_RELEASE: Release = { name: '1.0.0', newest: PROTOCOL_NEWEST }
export const NEXT_RELEASE: Release = { name: '2.0.0', newest: PROTOCOL_REHEARSAL }
