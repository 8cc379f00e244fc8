import { PROTOCOL_NEWEST, type Release } from '@cordillera/base'

/** Repeats `package.json`, which an application's bundle cannot read. A test compares the two. */
export const version: string = '0.3.0'

export const release: Release = { name: version, newest: PROTOCOL_NEWEST }
