// Uses a page of `relive view` in headless Chromium, and prints as JSON what it saw.
//
//   NODE_PATH=target/web/node_modules node browse.cjs PAGE [SCREENSHOT_PREFIX]
const { execFileSync } = require("node:child_process");
const { pathToFileURL } = require("node:url");
const { chromium } = require("playwright-core");

const [path, screenshots] = process.argv.slice(2);
const FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];

/** The colours of the theme that cover at least 20 pixels of the canvas. */
function colours(page) {
  return page.evaluate(() => {
    const canvas = document.getElementById("canvas");
    const pixels = new Uint32Array(canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height).data.buffer);
    const counts = new Map();
    pixels.forEach((pixel) => counts.set(pixel, (counts.get(pixel) ?? 0) + 1));
    return ["running", "waiting", "call", "dimmed", "critical", "alarm", "race"].filter((name) => {
      const [red, green, blue] = getComputedStyle(canvas).getPropertyValue(`--${name}`).match(/\w\w/g);
      return counts.get(parseInt(`ff${blue}${green}${red}`, 16)) >= 20;
    });
  });
}

/** Clicks at a grid of points, and returns the different texts of the details. */
async function clickAround(page, box) {
  const texts = new Set();
  for (let y = box.y + 75; y < box.y + box.height; y += 45) {
    for (const part of [0.3, 0.6, 0.93]) {
      await page.mouse.click(box.x + box.width * part, y);
      texts.add(await page.innerText("#details"));
    }
  }
  return [...texts];
}

/** Zooms in step by step to the limit, and returns the longest time that a step took. */
function slowestZoom(page) {
  return page.evaluate(() => {
    const times = Array.from({ length: 30 }, () => {
      const start = performance.now();
      document.getElementById("zoom-in").click();
      document.getElementById("canvas").getContext("2d").getImageData(0, 0, 1, 1);
      return performance.now() - start;
    });
    return Math.max(...times);
  });
}

async function use(page) {
  const seen = { errors: [], requests: [] };
  page.on("pageerror", (error) => seen.errors.push(String(error)));
  page.on("console", (message) => message.type() === "error" && seen.errors.push(message.text()));
  page.on("request", (request) => seen.requests.push(request.url().split(":")[0]));
  const start = Date.now();
  await page.goto(pathToFileURL(path).href);
  await page.waitForSelector("#range:not(:empty)");
  seen.loadMs = Date.now() - start;
  for (const id of ["title", "summary", "findings", "details", "footer", "range"]) seen[id] = await page.innerText(`#${id}`);
  seen.tags = await page.evaluate(() => [...new Set([...document.querySelectorAll("*")].map((it) => it.localName))]);
  seen.objects = await page.locator("#filter option").allTextContents();
  const shoot = (name) => screenshots && page.screenshot({ path: `${screenshots}-${name}.png` });
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const box = await page.locator("#canvas").boundingBox();
  seen.light = { colours: await colours(page), background: await background() };
  await shoot("light");
  seen.clicked = await clickAround(page, box);
  await page.click("#theme");
  seen.dark = { colours: await colours(page), background: await background() };
  await page.mouse.move(box.x + box.width * 0.7, box.y + 80);
  await page.mouse.wheel(0, -400);
  await page.waitForFunction((before) => document.getElementById("range").innerText !== before, seen.range);
  seen.zoomed = await page.innerText("#range");
  await page.mouse.click(box.x + box.width * 0.6, box.y + 140);
  await shoot("dark");
  seen.zoomMs = await slowestZoom(page);
  seen.closest = await page.innerText("#range");
  await page.click("#zoom-all");
  seen.whole = await page.innerText("#range");
  await page.selectOption("#filter", { label: process.env.FILTER ?? seen.objects[1] });
  seen.filtered = await colours(page);
  await shoot("filtered");
  return seen;
}

async function main() {
  const executablePath = process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: FLAGS });
  try {
    const page = await browser.newPage({ viewport: { width: 1280, height: 660 }, colorScheme: "light", offline: true });
    console.log(JSON.stringify(await use(page)));
  } finally {
    await browser.close();
  }
}

main();
