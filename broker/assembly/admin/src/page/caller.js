// @ts-check
// The person or token that uses the dashboard, and the pages that are open to them.

/** Pages whose requests are all open to a caller who is limited to a tenant. */
const TENANT_PAGES = ["overview", "clients", "topics", "messages", "queues", "streams", "presence", "refused", "users", "bans", "audit"];

/**
 * Response to `GET me`. The role is empty until the broker has accepted the token.
 * @type {{ name: string | null, role: string, tenant: string | null, can_sign_out: boolean }}
 */
export const caller = { name: null, role: "", tenant: null, can_sign_out: false };

/** Returns the start of the caller's topics and client IDs, which is empty for the broker's operators. */
export const ownPrefix = () => (caller.tenant ? `$tenant/${caller.tenant}/` : "");
/** Adds the caller's prefix to an entered topic or filter, unless it starts with `$`. @param {string} topic */
export const fullTopic = (topic) => (topic.startsWith("$") ? topic : ownPrefix() + topic);

/**
 * Returns whether the broker accepts the requests of a page. Each refused one would appear in the audit trail.
 * @param {string} page
 */
export function mayOpen(page) {
  if (page === "audit" && caller.role !== "admin") return false;
  return !caller.tenant || TENANT_PAGES.includes(page);
}
