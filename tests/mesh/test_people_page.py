"""The People view by keyboard, in a real browser."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.accounts import Account
from tests.mesh.devices import devices, wait_until_all_know
from tests.mesh.gallery import CHROMIUM, browser_on, open_page

PATIENCE = {"timeout": 60_000}


@pytest.mark.long
def test_a_value_is_saved_when_chosen_and_the_view_survives_a_restart(tmp_path):
    if not Path(CHROMIUM).exists():
        pytest.skip("needs Chromium")
    with devices(2, tmp_path) as (_, (admin, member)), browser_on(admin, tmp_path) as browser:
        admin.account = Account()  # a page survives a restart only for the peer's user, and the browser runs as root
        admin.up("--new", "--person", "ann")
        admin.wait_until_up()
        token = admin.run_ok("people", "invite", "--token", "--role", "member").strip()
        member.up("--invite", token, "--person", "bob")
        wait_until_all_know([admin, member])
        page, saved = open_page(browser, admin, "#/people"), []
        page.on("request", lambda request: request.url.endswith("/set") and saved.append(request.post_data_json))
        role, slots = page.get_by_label("Role of bob"), page.get_by_label("Slot limit of bob")

        def press(*keys):
            for key in keys:
                page.keyboard.press(key)

        def save(field, *keys):
            field.focus()
            with page.expect_response("**/people/set") as response, page.expect_response("**/usage"):
                press(*keys)
            assert response.value.ok, response.value.text()
            # An earlier refresh may still arrive, and would change the field under the next keys.
            shown = [field.element_handle(), saved[-1].get("role") or saved[-1]["slots_max"]]
            page.wait_for_function("([field, value]) => field.current === value", arg=shown)

        role.focus()
        press("ArrowUp")
        with page.expect_response("**/usage"):  # a refresh leaves the pending choice alone
            pass
        expect(role).to_have_value("admin")
        press("Escape")
        expect(role).to_have_value("member")
        save(role, "ArrowDown", "ArrowDown", "Enter")
        expect(role).to_be_focused()
        save(role, "m", "Tab")
        expect(page.get_by_label("Weight of bob")).to_be_focused()
        save(role, "Alt+ArrowDown", "ArrowDown", "Enter")
        expect(role).to_be_focused()
        save(slots, "ArrowUp", "ArrowUp", "ArrowUp", "Enter")
        expect(slots).to_be_focused()
        press("Control+a", "e", "Enter")
        expect(page.locator("#news")).to_have_text("Slot limit of bob must be a whole number.")
        assert [each.get("role") or each["slots_max"] for each in saved] == ["viewer", "member", "guest", 3]
        assert [(each["role"], each["slots_max"]) for each in admin.get("people") if not each["me"]] == [("guest", 3)]
        page.screenshot(path=tmp_path / "people.png")

        admin.stop()
        expect(page.locator(".connection")).to_contain_text("No answer", **PATIENCE)
        admin.up()
        admin.wait_until_up()
        admin.run_ok("people", "set", "bob", "--role", "member")
        expect(role).to_have_value("member", **PATIENCE)
        assert page.evaluate("window.broken") is None
