export { etcdAddOn } from './etcd-server.js'
