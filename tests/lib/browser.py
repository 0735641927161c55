"""Headless Chromium on the web console. Elements are found as a user finds them, by their text."""
import json
import os
import shutil
from urllib.parse import quote

from selenium import webdriver
from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import Select, WebDriverWait

FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server",
         "--window-size=1280,900"]


def row(text):
    return f'//tr[td[normalize-space()="{text}"]]'


def card(title):
    return f'//section[header/h2[starts-with(., "{title}")]]'


class Browser:
    def __init__(self, port, downloads, prefix="", trusts_anyone=False, host="127.0.0.1", address=None):
        """`address` opens another page than the console, such as a file."""
        options = webdriver.ChromeOptions()
        options.accept_insecure_certs = trusts_anyone
        options.binary_location = shutil.which("chromium")
        for flag in FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else []):
            options.add_argument(flag)
        options.add_argument(f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {host}")
        options.add_experimental_option("prefs", {"download.default_directory": str(downloads)})
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        self.origin, self.downloads = address or f"http://{host}:{port}", downloads
        service = Service(shutil.which("chromedriver"), env=os.environ | {"TZ": "UTC"},
                          popen_kw={"start_new_session": True})
        self.driver = webdriver.Chrome(service=service, options=options)
        self.driver.get(self.origin + prefix)

    def resize(self, width, height):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

    def wait(self, condition, what):
        ignored = (NoSuchElementException, StaleElementReferenceException)
        try:
            return WebDriverWait(self.driver, 40, 0.05, ignored).until(lambda _: condition(), what)
        except Exception:
            print(self.text("body"))
            raise

    def find(self, xpath):
        return self.wait(lambda: self.driver.find_element(By.XPATH, xpath), xpath)

    def texts(self, selector):
        script = "return [...document.querySelectorAll(arguments[0])].map(e => e.innerText)"
        return self.driver.execute_script(script, selector)

    def text(self, selector="main"):
        return "\n".join(self.texts(selector))

    def see(self, text, selector="main"):
        self.wait(lambda: text in self.text(selector), f"{text!r} in {selector}")

    def miss(self, text, selector="main"):
        self.wait(lambda: text not in self.text(selector), f"no {text!r} in {selector}")

    def open(self, *segments):
        """Returns when the page has its data."""
        script = "location.hash = arguments[0]; setTimeout(arguments[1], 0)"
        self.driver.execute_async_script(script, "#/" + "/".join(quote(s, safe="") for s in segments))
        self.miss("Loading…")

    def click(self, label, within=""):
        self.find(f'{within}//*[self::button or self::a][normalize-space()="{label}"]').click()

    def fill(self, **fields):
        for name, value in fields.items():
            field = self.find(f'//*[@name="{name}"]')
            if field.tag_name == "select":
                Select(field).select_by_value(value)
            else:
                field.clear()
                field.send_keys(value)

    def tick(self, name):
        self.find(f'//dialog//input[@name="{name}"]').click()

    def add_entry(self, table, key, value):
        within = f'//fieldset[legend="{table}"]'
        self.click("Add entry", within)
        self.find(f'({within}//*[@aria-label="Key"])[last()]').send_keys(key)
        self.find(f'({within}//*[@aria-label="Value"])[last()]').send_keys(value)

    def settle(self):
        """Waits until the dialog, if there is one, has nothing under way."""
        self.wait(lambda: not self.texts("dialog [aria-busy=true]") and "Loading…" not in self.text("dialog"),
                  "the dialog to settle")

    def confirm(self):
        """Presses the dialog's main button once, whatever comes of it."""
        self.settle()
        self.find('//dialog//button[contains(@class, "primary")]').click()
        self.settle()

    def accept(self):
        self.find('//dialog//*[@aria-label="Plan"]//input').click()

    def submit(self, refusal=None, plan=None, accepts=False, outcome=None):
        """Confirms the open dialog. After an expected refusal, cancels it.

        `plan` is a text of the plan that must come first, and `accepts` consents to its loss.
        `outcome` is a text of a report that stays until it is closed.
        """
        self.settle()
        if plan or accepts:
            if not self.texts(".consequences"):
                self.confirm()
            self.see(plan or "I accept", ".consequences")
        if accepts:
            self.accept()
        self.confirm()
        if refusal:
            self.see(refusal, "dialog [role=alert]")
            self.click("Cancel")
        if outcome:
            self.see(outcome, "dialog.report")
            self.click("Close", "//dialog")
        self.wait(lambda: not self.texts("dialog"), "the dialog to close")

    def act(self, label, within="", refusal=None, plan=None, accepts=False, outcome=None, **fields):
        self.click(label, within)
        self.fill(**fields)
        self.submit(refusal, plan, accepts, outcome)

    def log_in(self, user="guest", password="guest"):
        self.wait(lambda: self.texts("nav, form"), "the console or its login page")
        if self.texts(".menu-foot b") == [user]:
            return
        if self.texts("nav"):
            self.click("Log out")
        self.driver.execute_script("localStorage['warren.interval'] = 2; location.hash = '#/'")
        self.fill(user=user, password=password + "\n")

    def errors(self):
        """What the browser has complained about since the last call."""
        return [e["message"] for e in self.driver.get_log("browser") if e["level"] in ("WARNING", "SEVERE")]

    def requests(self):
        """The addresses that the console has asked for since the last call."""
        events = [json.loads(e["message"])["message"] for e in self.driver.get_log("performance")]
        sent = [e["params"] for e in events if e["method"] == "Network.requestWillBeSent"]
        return [p["request"]["url"] for p in sent if p["documentURL"].startswith(self.origin)]
