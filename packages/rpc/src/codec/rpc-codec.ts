import { assert, type ByteReader, type ByteWriter, CordilleraError, type ErrorCode, errorKinds } from '@cordillera/base'
import { malformed, RecordKind } from './record.js'
import { BODY_BYTES_MAX } from './rpc-body.js'

/**
 * Records for RPCs: `u8 kind, callId`, then `text method, bytes body` for a request, `bytes
 * body` for an answer, or `text code, text detail` for a failure.
 */
export const METHOD_BYTES_MAX = 128
/** Room for {@link DETAIL_CHARS_MAX} characters of any kind in UTF-8. */
const DETAIL_BYTES_MAX = 4096
/** Far more than our own messages need. It cuts those that quote a long key or input. */
const DETAIL_CHARS_MAX = 1024

export function writeRpcRequest(out: ByteWriter, callId: number, method: string, body: Uint8Array): void {
  assert(method.length > 0 && method.length <= METHOD_BYTES_MAX / 4, 'a method has a short name')
  out.u8(RecordKind.rpcRequest).varint(callId).text(method).bytes(body)
}

export function writeRpcReply(out: ByteWriter, callId: number, body: Uint8Array): void {
  out.u8(RecordKind.rpcReply).varint(callId).bytes(body)
}

export function writeRpcError(out: ByteWriter, callId: number, error: CordilleraError): void {
  writeError(out.u8(RecordKind.rpcError).varint(callId), error)
}

export function writeError(out: ByteWriter, error: CordilleraError): ByteWriter {
  return out.text(error.code).text(error.message.slice(0, DETAIL_CHARS_MAX))
}

export function readRpcRequest(reader: ByteReader): { readonly method: string; readonly body: Uint8Array } {
  const method = reader.text(METHOD_BYTES_MAX)
  if (method.length === 0) throw malformed('empty method name')
  return { method, body: reader.bytes(BODY_BYTES_MAX) }
}

/** An unknown code becomes `INTERNAL`. */
export function readError(reader: ByteReader): CordilleraError {
  const code = reader.text(METHOD_BYTES_MAX)
  const detail = reader.text(DETAIL_BYTES_MAX)
  return new CordilleraError(Object.hasOwn(errorKinds, code) ? (code as ErrorCode) : 'INTERNAL', { detail })
}
