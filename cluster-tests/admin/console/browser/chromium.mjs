// Starts headless Chromium.

import { createRequire } from "node:module";
import path from "node:path";

const { chromium } = createRequire(import.meta.url)("playwright-core");
const { TROUPEMQ_CHROMIUM = "/usr/bin/chromium", TROUPEMQ_CONSOLE_ASSETS } = process.env;

/** @param {{width: number, height: number}} viewport */
export async function openPage(viewport) {
  const browser = await chromium.launch({
    executablePath: TROUPEMQ_CHROMIUM,
    args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"],
  });
  const page = await browser.newPage({ viewport });
  page.setDefaultTimeout(30_000);
  if (TROUPEMQ_CONSOLE_ASSETS) {
    await page.route("**/console/assets/**", (route) => route.fulfill({ path: path.join(TROUPEMQ_CONSOLE_ASSETS, route.request().url().split("/assets/")[1]) }));
  }
  return { browser, page };
}
