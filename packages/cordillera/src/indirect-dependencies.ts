/**
 * Packages that `package.json` must list although no other source file here imports them.
 *
 * - The bundle contains the server and the transport, so it loads their dependencies itself.
 * - Fastify's `light-my-request` is held at the last version that installs on Node.js 20 with
 *   `--engine-strict`.
 */
export type {} from 'fastify'
export type {} from 'light-my-request'
export type {} from 'prom-client'
export type {} from 'ws'
