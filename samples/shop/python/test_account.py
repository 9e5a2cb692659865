import os
import unittest
from unittest.mock import patch

import account

SETTINGS = {"LISTEN": "", "COORDINATOR": "", "DATABASE": "", "SECRET_FILE": __file__}


class AccountTest(unittest.TestCase):
    def post(self, path: str, headers: dict[str, str]) -> tuple[int, list[str]]:
        """Return the status of a request, and the transactions in which it has worked."""
        with (
            patch.dict(os.environ, SETTINGS),
            patch("account.Account.enlist", return_value={"branch": "3", "receipt": "2"}),
            patch("account.Account.run") as run,
        ):
            response = account.create_app().test_client().post(path, headers=headers, json={})
        return response.status_code, [call.args[1] for call in run.call_args_list]

    def test_joins_by_qiao_call(self) -> None:
        for call in ("a:1:2", "a:1:2;name=value;flag"):
            self.assertEqual((200, ["a:1:2"]), self.post("/debit", {"Qiao-Call": call}))

    def test_refuses_a_debit_without_a_transaction(self) -> None:
        self.assertEqual((400, []), self.post("/debit", {}))
        self.assertEqual((400, []), self.post("/debit", {"Qiao-Call": "a:1:2;type=SETTLES"}))

    def test_refuses_an_unsigned_confirm(self) -> None:
        self.assertEqual((401, []), self.post("/tcc", {"Qiao-Xid": "a:1:2", "Qiao-Branch": "3", "Qiao-Op": "confirm"}))
