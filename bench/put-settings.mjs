/** Updates the given cluster settings. Throws if the node refuses. */
export async function putSettings(node, settings) {
  const answer = await fetch(`${node.url}/v1/admin/settings`, { method: 'PUT', body: JSON.stringify(settings) })
  if (!answer.ok) throw new Error(await answer.text())
}
