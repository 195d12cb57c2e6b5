// Opens the console of a node that has only its own token. CONSOLE_LINK is the output of `troupemq console`.

import assert from "node:assert/strict";

import { button, inspect, origin, page, run, sees } from "./page.mjs";

const link = process.env.CONSOLE_LINK ?? "";
const account = page.locator("#account");

await run(async () => {
  await page.goto(`${origin}/console/`);
  await sees("troupemq console");
  await inspect("token-login");
  await page.goto(`${origin}/console/#token=wrong`);
  await sees("The link is not valid for this node.");

  await page.goto("about:blank");
  await page.goto(link);
  await sees("(node token) (operator)", account);
  assert.equal(page.url(), `${origin}/console/`);
  await page.reload();
  await button("Log out", account).click();
  await sees("troupemq console");
});
