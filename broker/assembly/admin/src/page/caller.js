// @ts-check
// The person or token that uses the dashboard, and what the API allows them.

/**
 * Response to `GET me`. The role is empty until the broker has accepted the token.
 * @type {{ name: string | null, role: string, tenant: string | null, can_sign_out: boolean,
 *   operations: Record<string, { method: string, path: string }> }}
 */
export const caller = { name: null, role: "", tenant: null, can_sign_out: false, operations: {} };

/** Returns the start of the caller's topics and client IDs, which is empty for the broker's operators. */
export const ownPrefix = () => (caller.tenant ? `$tenant/${caller.tenant}/` : "");
/** Adds the caller's prefix to an entered topic or filter, unless it starts with `$`. @param {string} topic */
export const fullTopic = (topic) => (topic.startsWith("$") ? topic : ownPrefix() + topic);

/** Returns whether the caller may use an operation of the API. @param {string} id */
export const may = (id) => id in caller.operations;
