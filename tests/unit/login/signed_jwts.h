/* One JWT for each algorithm, signed by another implementation (jose, for Node.js), and the public
 * keys. The claims are iss, aud, sub, exp and groups. */
#ifndef TESTS_UNIT_LOGIN_SIGNED_JWTS_H
#define TESTS_UNIT_LOGIN_SIGNED_JWTS_H

/* NOLINTBEGIN(bugprone-suspicious-missing-comma) */
static const char key_set[] =
    "{\"keys\":[{\"kid\":\"rsa\",\"kty\":\"RSA\",\"n\":\"1qIlKOFUKBDBCHSI0HEp59H_zhn3RP3ergAATPOwkU2xrIXvz"
    "797RL4RqHCRrzNfYW4_tg51v_CNiBdzdQHuIE4LwUvNiEntrN4vBaTBvdw8NWEY4cA0VyN_eypv7Gkr3arN1xn0F"
    "b61AC2mq1dqJatK1vaWCyUIBruPXKvh4D5UDP7zZmPW7O5hGWxkXB1QS0apqROqM58IB8xZ2dFE0rZkhubt-hhh-"
    "4fsZPZ-Ty1kqfXs-mec8EVCWYJZn8_4RPFRQs4-e1ki7GRhhqmG_gWpPQ9qqufK-vGHltmmVp3tFaqSpuaA79sJn"
    "-YN1hrdjRmtMtRK8BbewbqPUvl_Lw\",\"e\":\"AQAB\"},{\"kid\":\"p256\",\"kty\":\"EC\",\"x\":\"fCxuI0wH47JsXea"
    "D6rG2Cbik-N7xIvdLomfEA6dQGK4\",\"y\":\"w-vjENrc_XtcUa0ZEs48VoKM-5M3Nnj9B7Mgftwp7vY\",\"crv\":\"P"
    "-256\"},{\"kid\":\"p384\",\"kty\":\"EC\",\"x\":\"AM6PXBEe_zLNRR_mGBNFc4a6r-gGg4CpbVZoBvjSw0ZI6FmWDV1"
    "nwhXDHIxP4vO_\",\"y\":\"uNDT5Z94HX8L2akFK2rYVCDjb1LiJ2J_c1U36YJg5CkUrM1-n4_DhHC6Z_vMRqRY\",\"c"
    "rv\":\"P-384\"},{\"kid\":\"p521\",\"kty\":\"EC\",\"x\":\"ALmwcRHjhFaHCpv9xxaFgmZruysqOF2m-rlXtnF_2mLa_"
    "krSj3LGVbIPrLLP6xqQ3OX96xtUwO2usvgCxmcKSL5M\",\"y\":\"ASKR-XAL4YmpG_6shynxc4oDatSOZ6-gvFIR6o"
    "jpQUQK5lbSXBy3gxSOwraQinIk7hO_fn9EVZw5hIy3ss6s5fTX\",\"crv\":\"P-521\"},{\"kid\":\"ed\",\"crv\":\"Ed"
    "25519\",\"x\":\"DSKSPtpx-AObEjsYvqLCiL5om6N_aNjJGSQAVq4ol84\",\"kty\":\"OKP\"}]}";

static const char *const signed_jwts[] = {
    "eyJhbGciOiJSUzI1NiIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3R"
    "oZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.Gx5Uq5T"
    "APV9xZQZqVvsK2tBOtZX2P_p3jnhGVUqtNbru-SWraEKsD8lXXmPGhMb1w4ppUGvK61mgzUZM3oZnBiRNSPmztn9"
    "f90r4cyOYjCWXL-ZP7YE7mKBvIXyD2gDtRx-8yK6ZAkWcawOktoJrqlMT44toaXrByrbd1h8CbbPGrajBvmg9G3O"
    "5IhyiaxeyHWMD9DIBvIMG8Zvbw5GN40Ph9mNcwvF3tAL8EBRBCVfdOGJT2jpj0P5V6CgCwxt_yQE7aa3f_wGqW-d"
    "AiQH34i53R-eCEvedKxTuiaEzabeB9ovw-rSqby7PfE6flBq_3VxZmapjA4eVxx6G2AYHrw",
    "eyJhbGciOiJSUzM4NCIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3R"
    "oZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.INeF5A-"
    "asJZ-vTeS7MTBXZl8oUodHJLR9bnqIPj5rNXm0wDroOLnUA4IRck0im8P7ZGhHstwTV_uvh2M4K915jW80uuLp2_"
    "umkFpSquz1LIZ_GSN7OfeDb4ikJQq7YTU29xUfs-f3a_81miwkG-vK7sqAYMyW6kwj9kH9ckZBIE3WFKCZ1Hc3Xk"
    "Qah79aPDgAJat1RabRSh9JEwGtIZV1VBfk02nGFs0QjyIli1WedRBRQgvDoyqNwTCxEYzFoy977UDAoIC-CzWKTP"
    "7OfFDsgZ3VE1YfnMN8NIFmi73FLta7jxlEPYlOEkfRiwg2eUdEP8si3x3aarrf2e2S69chg",
    "eyJhbGciOiJSUzUxMiIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3R"
    "oZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.rJT6Pkd"
    "xAS8eHlUMsxy22RzIr9_bPY7BOiZ10vBagW9yS4zAGNK8LbQiYiJRlkauEk1QrxEptstXAKYtF1LVEH7uA9OCoLd"
    "J3FN0_eZ2xFf0aJoOF7MT9b-gER-TycHplm0DmyTCvCmraC2Q9ciZYQ_HInOquQ6YYL5pZFCRl7Ds59cG3chCuGh"
    "bb2wox1KABrhr64rMMUwVUcFDOnh4uf-1H1CIx5s9rAQ4Vz5wgbYGfjtIqhhxX5tH3ImDUw882wpZ7SjzwSh2FjL"
    "zRCbDS-cnfIobXOJzrdTt6UDywYsW2REMKKwHUkecs0kizA5hf4Lu82YHYMO2_F3OmVawFg",
    "eyJhbGciOiJQUzI1NiIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3R"
    "oZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.w7VjP0m"
    "eWc1cbBILhbkqE7QSjbydkeSWG24-y6ZxJ_-XwHSJfFoWWgi91IQuBGSaCOUuVzVj7FZn6NFXl1OwDbg3NiEpOvz"
    "gjkBxV7ynYbHxVmUaYQXlwPIlNmkRSqbbvWXtTCOFChZFt3D3dfkSVUmLqYMLei4vxzUsLH2jwANDs2TaZkHrvhw"
    "aKogW8U5ac6QarXR8q1gq8ciBudZry0yxHM5Vev3WB-j1h01vgVyEBBzWFpOU-TPzsKuzq2T9EKcBSCdn_eMq6nU"
    "XqFzj3106LrGeNy9rnbdPxuKE6pIo0_nYQLAGIjylV9slBwncGb5kQrTeO1IOTrSkk5PT0w",
    "eyJhbGciOiJQUzM4NCIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3R"
    "oZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.NeLJEqY"
    "kme6mWk5YgQwBvWO8A37bXpSm1JgZ2UPMuXoKF236EITyPXKfnzKjo_ja4-melDAjadHE6kP9SNmc9kHgQleuMOo"
    "xaNLcfwUbblT-hIit6rkwkekOQFAzACBk-n9jsER9igJN9M4Ceiey5jJEysq95z1aLkuauvXJoThFpYQctUD9J0z"
    "P1UPZEIE22JN0-kVpyanvJknXV_oLcakN6HBhLbal1bpAG5CCnNmI7cj-G7sCiisOUCN3Yfz7IRsNz5AQjnCiKfS"
    "wUmM-0C6EOvk3gFgF3-eyx8USWGs6lWF7GjvVPNr2NLCwZdg5Wnbp3doPcLDRHryTSDppyA",
    "eyJhbGciOiJQUzUxMiIsImtpZCI6InJzYSJ9.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3R"
    "oZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.TsnP8S1"
    "uimXo1khgERLlW3s8ik04-We0qYLdLxB9yAfcGgqC81-W9xHd-AI4d9IY3NPvqquqdYTrIHEBsC5YfTZ_dbF5ZeZ"
    "V393YziOQ_OI9Z13pqTROsG5l5IV1n2mmCp-sj1irQtKKjbDOZW2_fkuKg4ic-qw0jXd7h0ZaqV5KiyO9EXUElUJ"
    "P5j_HS4skqmzJMRLvbfsS_R_XwZFD8Si0N6198J4Gh0lWc3dN3f4UFcES32l26RclHun7F3PbBpHzLpSYmfo9D_x"
    "iQXH_VaBhb8wOIaiXZYtBXQuP9-K3nZpClMMN3wjYS0QAn7aDoqKWR8UMzQ92_zUJvCHOCA",
    "eyJhbGciOiJFUzI1NiIsImtpZCI6InAyNTYifQ.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib"
    "3RoZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.Bwcxd"
    "pd7cv-UTxU4NDhGFO5fNit0ngZ7eeYnj_Q12ODC213eOiEKfFkb_6awA6G-uJpcO7qFGN1wi3gKdE9m9Q",
    "eyJhbGciOiJFUzM4NCIsImtpZCI6InAzODQifQ.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib"
    "3RoZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.Y1Mad"
    "O6Jc1pn_lRybiQxjQV8AuS698f_QjsR4Crbn_t8ZQZpCwgfl1K2q9QxALHZXt9eZ8qrdLTCcKSltES766293GQWa"
    "9LnFVnGVxtWYwX7vr3J-SsrGuxesM-MLy3r",
    "eyJhbGciOiJFUzUxMiIsImtpZCI6InA1MjEifQ.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib"
    "3RoZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.AA3V1"
    "iFh0mFcIIvmeoUd05AuRdP32qIekIjWiM3dwxwff61OW-iocztQAGbYMzTLVR0tT-_mE4hhF923XWTnkaCyAS1ZG"
    "Zb_ceyk21Zr-ch8zwD1jxqRuDsJ2SDrMAFvR9RKR-zEHfBcyC0Tp_tGhCPQ8onBDB5121UzlTZlbdF3DhwI",
    "eyJhbGciOiJFZERTQSIsImtpZCI6ImVkIn0.eyJpc3MiOiJodHRwczovL2xvZ2luLnRlc3QiLCJhdWQiOlsib3Ro"
    "ZXIiLCJhZ2VudCJdLCJzdWIiOiJhbm4iLCJleHAiOjIwMDAwMDAwMDAsImdyb3VwcyI6WyJkZXYiXX0.dqGWCrTl"
    "L-DWqpyBAO4uj1ewxMoajhCaIB8SaHvxKprXOvxJLbo2kSZlxlpKdKHMNBIbZhKyDFXXLaX_wOCRBg",
};
/* NOLINTEND(bugprone-suspicious-missing-comma) */

#endif
