import { readFileSync } from 'node:fs'
import { PROTOCOL_NEWEST, type Release } from '@cordillera/base'

export const version: string = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8')).version

export const release: Release = { name: version, newest: PROTOCOL_NEWEST }
